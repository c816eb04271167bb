// Dates, zones and durations with luxon, which run both in a grain and in Node.js.

import { DateTime, Duration, Info, Interval } from 'luxon';

/** Just before daylight time starts in Berlin, and just before it ends in New York. */
const TIMES = ['2024-03-31T00:30:00Z', '2024-11-03T05:30:00Z'];
const ZONES = ['utc', 'Europe/Berlin', 'America/New_York', 'Asia/Kathmandu', 'Australia/Lord_Howe'];
const PRESETS = [
  DateTime.DATE_SHORT,
  DateTime.DATE_HUGE,
  DateTime.TIME_SIMPLE,
  DateTime.DATETIME_MED,
  DateTime.DATETIME_FULL,
];

function describe(time: DateTime): unknown[] {
  const later = time.plus({ days: 1 });
  return [
    [time.toISO(), time.plus({ hours: 1 }).toISO(), later.toISO(), time.startOf('week').toISO(), time.toHTTP()],
    [time.offset, time.isInDST, time.offsetNameShort, later.diff(time, 'hours').hours],
    [time.toFormat('cccc, d LLLL yyyy, HH:mm ZZ'), ...PRESETS.map((preset) => time.toLocaleString(preset))],
    [later.toRelative({ base: time }), later.toRelativeCalendar({ base: time })],
    Interval.fromDateTimes(time, later)
      .splitBy({ hours: 12 })
      .map((part) => part.toISO()),
  ];
}

export function plan(): unknown[] {
  return ['en-US', 'de'].map((locale) => [
    TIMES.flatMap((time) => ZONES.map((zone) => describe(DateTime.fromISO(time, { zone, locale })))),
    [Info.months('long', { locale }), Info.weekdays('short', { locale }), Info.isValidIANAZone('Mars/Olympus')],
    Duration.fromObject({ days: 1, hours: 5, minutes: 1234.5 }, { locale }).toHuman({ listStyle: 'long' }),
    // This time does not exist in Berlin.
    DateTime.fromFormat(`31 ${Info.months('long', { locale })[2]} 2024 02:30`, 'd MMMM yyyy HH:mm', {
      zone: 'Europe/Berlin',
      locale,
    }).toISO(),
  ]);
}
