"""Cases for calendars, roll rules, blackouts and windows, worked out by hand before the code was written.

The business calendar is Monday to Friday without the bank holidays of England in 2026. Wall times are London's, where
clocks go forward on 29 March at 01:00 and back on 25 October at 02:00.
"""

HOLIDAYS = """
2026-01-01  New Year's Day
2026-04-03  Good Friday
2026-04-06  Easter Monday
2026-05-04  Early May
2026-05-25  Spring
2026-08-31  Summer
2026-12-25  Christmas Day
2026-12-28  Boxing Day (substitute)
"""

# date: is it a business day?
OPEN_DAYS = [
    ("2026-01-01", False),
    ("2026-01-02", True),
    ("2026-01-03", False),
    ("2026-04-03", False),
    ("2026-04-06", False),
    ("2026-04-07", True),
    ("2026-12-28", False),
    ("2026-12-29", True),
]

# date, roll, the day it becomes
ROLLS = [
    ("2026-01-02", "next", "2026-01-02"),
    ("2026-01-03", "next", "2026-01-05"),
    ("2026-01-03", "previous", "2026-01-02"),
    ("2026-01-03", "nearest", "2026-01-02"),
    ("2026-01-04", "nearest", "2026-01-05"),
    ("2026-01-04", "none", None),
    ("2026-01-01", "previous", "2025-12-31"),
    ("2026-04-03", "next", "2026-04-07"),
    ("2026-04-06", "previous", "2026-04-02"),
    ("2026-04-04", "nearest", "2026-04-02"),
    ("2026-04-05", "nearest", "2026-04-07"),
    ("2026-05-03", "nearest", "2026-05-05"),  # two days either way: the later one
    ("2026-12-25", "next", "2026-12-29"),
    ("2026-12-26", "previous", "2026-12-24"),
]

# date, business days to go, where that leads
OFFSETS = [
    ("2026-01-02", 0, "2026-01-02"),
    ("2026-01-02", 1, "2026-01-05"),
    ("2026-01-02", -1, "2025-12-31"),
    ("2026-01-03", 1, "2026-01-05"),
    ("2026-01-03", -1, "2026-01-02"),
    ("2026-04-02", 1, "2026-04-07"),
    ("2026-04-07", -1, "2026-04-02"),
    ("2026-05-05", -3, "2026-04-29"),
    ("2026-12-24", 2, "2026-12-30"),
]

# month, n, the n-th business day of it (negative: from its end)
NTH = [
    ("2026-01", 1, "2026-01-02"),
    ("2026-01", -1, "2026-01-30"),
    ("2026-04", 3, "2026-04-07"),
    ("2026-05", -1, "2026-05-29"),
    ("2026-08", -1, "2026-08-28"),
    ("2026-12", -1, "2026-12-31"),
    ("2026-12", -4, "2026-12-24"),
    ("2026-12", 21, "2026-12-31"),
    ("2026-12", 22, None),
]

# cron expression, day rule, from, the firings that follow
SCHEDULES = [
    (
        "0 9 1 * *",
        {"roll": "next"},
        "2026-01-01T00:00",
        ["2026-01-02T09:00", "2026-02-02T09:00", "2026-03-02T09:00", "2026-04-01T09:00"],
    ),
    ("0 9 1 * *", {"roll": "next"}, "2026-07-02T00:00", ["2026-08-03T09:00", "2026-09-01T09:00"]),
    ("0 9 25 * *", {"roll": "previous"}, "2026-11-26T00:00", ["2026-12-24T09:00"]),
    ("0 18 * * *", {}, "2026-04-02T19:00", ["2026-04-07T18:00", "2026-04-08T18:00"]),
    (
        "0 18 * * *",
        {"roll": "next"},
        "2026-04-02T19:00",
        ["2026-04-07T18:00", "2026-04-08T18:00"],
    ),  # five days' runs are one
    ("0 9 15 * *", {"roll": "previous", "offset": -2}, "2026-02-01T00:00", ["2026-02-11T09:00", "2026-03-11T09:00"]),
    (
        "30 17 * * *",
        {"nth": (-1,)},
        "2026-04-30T18:00",
        ["2026-05-29T17:30", "2026-06-30T17:30", "2026-07-31T17:30", "2026-08-28T17:30"],
    ),
    (
        "0 6,12 * * *",
        {"nth": (1, 3)},
        "2026-04-01T07:00",
        ["2026-04-01T12:00", "2026-04-07T06:00", "2026-04-07T12:00", "2026-05-01T06:00"],
    ),
    ("0 12 * * Fr", {}, "2026-03-28T00:00", ["2026-04-10T12:00"]),
    (
        "30 1 * * Su",
        {"run": "Su"},
        "2026-03-28T00:00",
        ["2026-03-29T02:00", "2026-04-05T01:30"],
    ),  # in the gap: the first valid instant
    ("0 0 31 12 *", {"offset": 1}, "2026-12-01T00:00", ["2027-01-01T00:00"]),  # the list of holidays ends with 2026
]

BLACKOUT = ("2026-12-24T18:00", "2026-12-27T06:00")
# wall time: is it blacked out?
BLACKED_OUT = [
    ("2026-12-24T17:59", False),
    ("2026-12-24T18:00", True),
    ("2026-12-25T12:00", True),
    ("2026-12-27T05:59", True),
    ("2026-12-27T06:00", False),
]

DAY = {"days": "Mo-Fr", "start": ["06:30"], "stop": ["22:00"], "restart": ["12:00"]}
NIGHT = {"days": "Su-Th", "start": ["22:00"], "stop": ["06:00"], "restart": ["03:00"]}
SATURDAY_NIGHT = {"days": "Sa", "start": ["22:00"], "stop": ["06:00"]}
SHIFTS = {"days": "Mo,We", "start": ["06:00", "14:00"], "stop": ["12:00", "20:00"]}
WHOLE_DAYS = {"days": "Mo-Fr"}
ALWAYS = {"days": "Mo-Su"}
IN_GAP = {"days": "Su", "start": ["01:15"], "stop": ["01:45"]}
FROM_GAP = {"days": "Su", "start": ["01:30"], "stop": ["05:00"]}

# window, wall time: is it open?
WINDOWS_OPEN = [
    (DAY, "2026-01-05T06:29", False),
    (DAY, "2026-01-05T06:30", True),
    (DAY, "2026-01-05T21:59", True),
    (DAY, "2026-01-05T22:00", False),
    (DAY, "2026-01-03T12:00", False),
    (NIGHT, "2026-01-09T05:59", True),  # Friday morning belongs to Thursday night
    (NIGHT, "2026-01-09T23:00", False),
    (NIGHT, "2026-01-11T22:00", True),
    (NIGHT, "2026-01-12T06:00", False),
    (SHIFTS, "2026-01-07T11:59", True),
    (SHIFTS, "2026-01-07T13:00", False),
    (SHIFTS, "2026-01-07T19:59", True),
    (SHIFTS, "2026-01-08T07:00", False),
    (WHOLE_DAYS, "2026-01-02T23:59", True),
    (WHOLE_DAYS, "2026-01-03T00:00", False),
    (ALWAYS, "2026-01-03T00:00", True),
]

# window, from (UTC), the next change (UTC) and what it is
WINDOW_CHANGES = [
    (DAY, "2026-01-02T22:00", "2026-01-05T06:30", "open"),
    (DAY, "2026-01-05T07:00", "2026-01-05T12:00", "restart"),
    (DAY, "2026-01-05T12:00", "2026-01-05T22:00", "close"),
    (NIGHT, "2026-01-08T22:00", "2026-01-09T03:00", "restart"),  # on Friday, since the window is open
    (NIGHT, "2026-01-09T03:00", "2026-01-09T06:00", "close"),
    (SATURDAY_NIGHT, "2026-03-28T22:00", "2026-03-29T05:00", "close"),  # 06:00 summer time, after seven hours
    (SATURDAY_NIGHT, "2026-10-24T21:00", "2026-10-25T06:00", "close"),  # after nine hours
    (WHOLE_DAYS, "2026-01-05T00:00", "2026-01-10T00:00", "close"),  # midnights between open days are no change
    (ALWAYS, "2026-01-05T00:00", None, None),
    (IN_GAP, "2026-03-28T12:00", "2026-04-05T00:15", "open"),  # no such half hour on 29 March
    (FROM_GAP, "2026-03-28T12:00", "2026-03-29T01:00", "open"),  # 02:00 summer time, the first valid instant
    (FROM_GAP, "2026-10-24T12:00", "2026-10-25T00:30", "open"),  # the first of the two
]
