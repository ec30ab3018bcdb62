# A parcel pipeline: a shell script scans parcels, a Python service calculates postage, and a C program prints labels.
# The programs communicate only through topics. Start it with `hw up .` in this directory; see README.md for the
# required packages.

platform: chain

topics:                     # watch the final output with `hw topic tail -f labels`
  scans: {retention: 1d}
  parcels: {retention: 1d}
  labels: {retention: 1d}

services:

  scan:                     # ──► scans
    command: [sh, scan.sh]

  price:                    # scans ──► parcels
    command: [python, price.py]

  label:                    # parcels ──► labels
    command: ["${home}/label"]
    depends_on: {compile: succeeded}

tasks:

  compile:
    command: [cc, -O2, -Wall, -Wextra, -o, "${home}/label", label.c, -lrdkafka, -ljson-c]
    trigger: on-start
    rerun_safe: true
