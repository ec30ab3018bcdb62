"""Reads `hosts` and `tags` as vendors and engineers write them, for every protocol. Pure.

A spelling with one meaning is accepted. Where a wrong guess would give a plausible value, the user must choose.

formats.py        the types with which a source declares its lists
reading.py        the steps from a file to rows; start here
file_formats.py   recognizes the files that are no table
sheets.py         finds the header in a CSV file or a workbook
exports.py        converts the rows of engineering tools
titles.py         decides which column holds which setting
selection.py      selects the rows of one device
scaling.py        turns factors, divisors and ranges into `scale` and `offset`
units.py          separates the factor from a unit such as `0.1 V`
type_names.py     the option `types`
names.py          turns labels into field names
dates.py          the columns `valid_from` and `valid_until`
findings.py       collects and groups errors and warnings

`device_lists.py` packs the rows into a stage's spec, and `node_lists.py` selects those of one node.
"""
