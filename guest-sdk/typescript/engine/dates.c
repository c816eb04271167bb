// The functions of dates.h.

#include <math.h>

#include "dates.h"

// From 0001-01-01 to the epoch, and to 10000-01-01.
enum { EPOCH_DAYS = 719162, END_DAYS = 3652059 };
#define DAY_MS 86400000

// The days from 0001-01-01 to the first of a month, where month 13 is the next January.
static int days_before(int year, int month) {
    static const int IN_YEAR[] = {0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334, 365};
    // The last year whose February is over.
    int last = year - (month <= 2);
    return (year - 1) * 365 + last / 4 - last / 100 + last / 400 + IN_YEAR[month - 1];
}

double granary_parse_date(Units text) {
    if (text.is_wide || (text.length != 20 && text.length != DATE_LENGTH)) return NAN;
    const char *format = text.length == 20 ? "0000-00-00T00:00:00Z" : "0000-00-00T00:00:00.000Z";
    int fields[7] = {0}, *field = fields;
    for (const char *at = text.at; *format; at++, format++) {
        if (*format == '0' && *at >= '0' && *at <= '9') *field = *field * 10 + *at - '0';
        else if (*at == *format) field++;
        else return NAN;
    }
    int year = fields[0], month = fields[1], day = fields[2];
    if (year < 1 || month < 1 || month > 12 || fields[3] > 23 || fields[4] > 59 || fields[5] > 59) return NAN;
    if (day < 1 || day > days_before(year, month + 1) - days_before(year, month)) return NAN;
    double days = days_before(year, month) + day - 1 - EPOCH_DAYS;
    return (((days * 24 + fields[3]) * 60 + fields[4]) * 60 + fields[5]) * 1000 + fields[6];
}

static char *put_digits(char *at, int value, int count, char after) {
    for (int i = count - 1; i >= 0; i--, value /= 10) at[i] = '0' + value % 10;
    at[count] = after;
    return at + count + 1;
}

bool granary_format_date(double time, char text[static DATE_LENGTH]) {
    double since = time + (double)EPOCH_DAYS * DAY_MS;
    if (!(since >= 0 && since < (double)END_DAYS * DAY_MS)) return false;
    int days = (int64_t)since / DAY_MS, ms = (int64_t)since % DAY_MS;
    // Both estimates are low by at most two. There are 146,097 days in 400 years.
    int year = days * 400 / 146097 ?: 1;
    while (days_before(year + 1, 1) <= days) year++;
    int month = (days - days_before(year, 1)) / 31 + 1;
    while (days_before(year, month + 1) <= days) month++;
    char *at = put_digits(put_digits(text, year, 4, '-'), month, 2, '-');
    at = put_digits(at, days - days_before(year, month) + 1, 2, 'T');
    at = put_digits(put_digits(at, ms / 3600000, 2, ':'), ms / 60000 % 60, 2, ':');
    put_digits(put_digits(at, ms / 1000 % 60, 2, '.'), ms % 1000, 3, 'Z');
    return true;
}
