// The pure modules of the console's trends. `test_trend_logic.py` runs this beside a copy of them.

import assert from "node:assert/strict";
import test from "node:test";
import { durationText, earlierRange, rangeText, shifted, timeTicks } from "./trends/calendar.js";
import { lanesOf, namesOf, parseState, queryOf } from "./trends/state.js";
import { stateColours } from "./trends/state_colours.js";
import {
  arrange,
  earlierLine,
  inheritedExtreme,
  moved,
  outline,
  presumptionText,
  readAt,
  valueScale,
} from "./trends/traces.js";

const at = (text) => Date.parse(text) / 1000;
const berlin = (time) => (time >= at("2026-03-29T01:00Z") && time < at("2026-10-25T01:00Z") ? 7200 : 3600);
const parsed = (query) => parseState(Object.fromEntries(new URLSearchParams(query)));
const point = (time, value) => [time, value, value, value];
const course = (draw, points, more = {}) => ({ draw, points, bands: [], gaps: [], end: 100, intervalS: 1, ...more });

test("an earlier period has the same local time", () => {
  assert.equal(shifted(at("2026-03-29T08:00+02:00"), "day", -1, berlin), at("2026-03-28T08:00+01:00"));
  assert.equal(shifted(at("2026-10-27T08:00+01:00"), "week", -1, berlin), at("2026-10-20T08:00+02:00"));
  assert.equal(shifted(at("2028-02-29T08:00+01:00"), "year", -1, berlin), at("2027-02-28T08:00+01:00"));
});

test("an overlay stays in order across a repeated hour", () => {
  const times = ["00:30", "00:50", "01:10", "02:10"].map((clock) => at(`2026-10-25T${clock}Z`));
  const points = times.map((time) => point(time, 1));
  const result = moved(course("steps", points), (time) => shifted(time, "day", 1, berlin)).points.map(([time]) => time);
  assert.deepEqual(result, result.toSorted());
  assert.equal(result[3], at("2026-10-26T03:10+01:00"));
});

test("ticks are at round local times across a clock change", () => {
  const labels = (from, to, count) => timeTicks([at(from), at(to)], count, berlin).map(({ label }) => label);
  assert.deepEqual(labels("2026-10-24T23:00Z", "2026-10-25T02:00Z", 3), ["01:00", "02:00", "02:00", "03:00"]);
  assert.deepEqual(labels("2026-03-28T22:00Z", "2026-03-29T16:00Z", 3), ["00:00", "06:00", "12:00", "18:00"]);
  assert.deepEqual(labels("2026-01-15T00:00Z", "2027-01-15T00:00Z", 5), ["Apr", "Jul", "Oct", "Jan"]);
  assert.equal(rangeText([at("2026-07-01T06:00Z"), at("2026-07-01T07:00Z")], berlin), "Wed 1 Jul 2026, 08:00 – 09:00");
});

test("the URL keeps any name", () => {
  const pens = [
    { topic: "t", key: "a:b,c%2C &?#+", field: "x.y", node: "edge-1", lane: 2, isHidden: true },
    { topic: "t", key: "", field: "value", node: "", lane: 0, isHidden: false },
  ];
  const state = { pens, lastS: 3600, range: [10, 20.5], overlay: "week", isCombined: true, name: "a&b" };
  assert.deepEqual(parsed(queryOf(state)), state);
});

test("a damaged URL shows what remains", () => {
  const { pens, range, lastS, overlay } = parsed("signals=t:k:f,t:k&lanes=1e9&from=5&until=Infinity&last=-1&overlay=x");
  assert.deepEqual([pens.length, pens[0].lane, range, lastS, overlay], [1, 0, null, 3600, ""]);
});

test("signals share a lane by unit, and a lane has a limited number of axes", () => {
  const pen = (key, unit, more = {}) => ({ topic: "t", key, field: "f", unit, lane: 0, ...more });
  assert.deepEqual(
    lanesOf([pen("a", "°C"), pen("b", "kW", { lane: 1 }), pen("c", "°C"), pen("d", "kW")]),
    [2, 1, 2, 1],
  );
  const lanes = arrange(
    [pen("a", "A"), pen("b", "B"), pen("c", "C"), pen("d", "", { draw: "bands" }), pen("e", "A")],
    2,
  );
  assert.equal(lanes.map(({ traces }) => traces.map(({ key }) => key).join("")).join(), "abe,c,d");
  assert.deepEqual(namesOf([pen("a"), pen("a", "", { topic: "u" }), pen("b")]), ["a.f in t", "a.f in u", "b.f"]);
});

test("steps hold a value until the next one, a gap or the end", () => {
  const points = [point(0, 1), point(10, 2), point(20, null), point(50, 3)];
  const text = (draw, range = [0, 100]) => outline(course(draw, points), range).map((line) => line.join(" "));
  assert.deepEqual(text("steps"), ["0,1 10,1 10,2 20,2", "50,3 100,3"]);
  assert.deepEqual(text("records"), ["0,1 10,1 10,2", "50,3"]);
  assert.deepEqual(text("steps", [60, 70]), ["50,3 100,3"]);
});

test("a peak within an interval is drawn and read", () => {
  const peak = course("steps", [point(0, 5), [10, 4, 99, 6]], { gaps: [[40, 41, "uncollected"]] });
  assert.equal(outline(peak, [0, 100])[0].join(" "), "0,5 10,5 10,4 10,99 10,6 100,6");
  const texts = [-1, 5, 10.5, 30, 40.5, 101].map((time) => readAt(peak, time).text);
  assert.deepEqual(texts, ["no data", "5", "4 to 99", "6", "not collected", "no data"]);
});

test("a lane names the traces whose values are guesses", () => {
  const [known, guess] = [{ label: "a" }, { label: "b", is_presumed: true }];
  assert.equal(presumptionText([known, { ...guess, isHidden: true }]), "");
  assert.equal(presumptionText([{ ...known, earlier: guess }]), "unknown interval: values are held");
  assert.equal(presumptionText([known, guess]), "unknown interval: values of b are held");
  assert.equal(presumptionText([known, guess, guess, guess]), "unknown interval: values of 3 series are held");
});

test("a scale contains its values, however close or large they are", () => {
  for (const [lowest, highest = lowest] of [[0], [-3], [1e9, 1e9 + 1], [1e-9, 3e-9], [-1e308, 1e308]]) {
    const { low, high, ticks } = valueScale([lowest, highest], 5);
    assert.ok(low < lowest && highest < high && ticks.length > 1 && ticks.every(Number.isFinite), String(lowest));
  }
});

test("a duration has two units, and is rounded", () => {
  const texts = [0.25, 59.6, 225, 3599.7, 39_020, 93_000].map(durationText);
  assert.deepEqual(texts, ["250 ms", "1 min", "3 min 45 s", "1 h", "10 h 50 min", "1 d 2 h"]);
});

test("a state keeps its colour, and differs from the others of its band", () => {
  const band = (...states) => course("bands", [], { bands: states.map((state) => [0, 1, state, 1]) });
  const all = stateColours([band("overheat", "idle", "run"), band("idle", true)]);
  for (const [state, colour] of all) assert.equal(stateColours([band(state)]).get(state), colour);
  const many = [..."acegikmoqsu", "run"];
  const colours = stateColours([band(...many)]);
  assert.equal(new Set(colours.values()).size, many.length);
  assert.equal(colours.get("run"), all.get("run"));
  assert.deepEqual(stateColours([band(...many.toReversed())]), colours);
});

test("only a distant counter's earlier period is moved to the same start", () => {
  const line = (values) =>
    course(
      "steps",
      values.map((value, time) => point(time, value)),
    );
  const drawn = (current, before) =>
    earlierLine({ ...line(current), earlier: line(before) }, [0, 100]).points.map(([, value]) => value);
  assert.deepEqual(drawn([5000, 5004, 5004], [100, null, 110]), [5000, null, 5010]);
  assert.deepEqual(drawn([5000, 5004, 5003], [100, 110]), [100, 110]);
  assert.deepEqual(drawn([110, 120], [100, 110]), [100, 110]);
  assert.deepEqual(drawn([200, 200], [100, 100]), [100, 100]);
});

test("today so far is compared with the same hours of yesterday", () => {
  const today = [at("2026-06-10T00:00+02:00"), at("2026-06-11T00:00+02:00")];
  const yesterday = today[0] - 86400;
  assert.deepEqual(earlierRange(today, today[0] + 45000, "day", berlin), [yesterday, yesterday + 45000]);
  assert.deepEqual(earlierRange(today, today[1] + 5, "day", berlin), [yesterday, today[0]]);
  assert.equal(earlierRange(today, today[0] - 5, "day", berlin), null);
});

test("the line, the cursor and the minimum agree on a value from before the range", () => {
  const held = course("steps", [point(0, 0), point(60, 240)], { start: [-30, 0] });
  assert.equal(outline(held, [0, 100])[0].join(" "), "0,0 60,0 60,240 100,240");
  assert.equal(readAt(held, 30).text, "0");
  assert.equal(inheritedExtreme(held), "minimum");
  assert.equal(inheritedExtreme({ ...held, points: [...held.points, point(70, 0)] }), "");
  assert.equal(inheritedExtreme({ ...held, start: null }), "");
});

test("the cursor marks uncertain values, also in an earlier period", () => {
  const doubtful = course("steps", [point(0, 1), point(10, 2), point(20, 3)], { uncertain: [[10, 20]] });
  const texts = [5, 15, 25].map((time) => readAt(doubtful, time).text);
  assert.deepEqual(texts, ["1", "2 (uncertain)", "3"]);
  assert.deepEqual(moved(doubtful, (time) => time + 5).uncertain, [[15, 25]]);
});
