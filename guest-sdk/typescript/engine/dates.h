// Dates in the format of `toISOString`, for the years 1 to 9999. The interpreter handles all others.
#pragma once

#include "internals.h"

enum { DATE_LENGTH = 24 };

// The milliseconds are optional. Returns NaN for any other text.
double granary_parse_date(Units text);

// Returns false for a time that is invalid or out of range.
bool granary_format_date(double time, char text[static DATE_LENGTH]);
