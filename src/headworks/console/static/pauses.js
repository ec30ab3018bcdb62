// Pauses and resumes all schedules. All users see the reason.

import { act, button } from "./act.js";
import { carryOut, named, quoted } from "./actions.js";
import { get, known, nodeOf } from "./connection.js";
import { h, time } from "./parts.js";

const REASON_CHARS_MAX = 200;
let everywhere = true; // whether the schedules of all nodes are paused

const forAll = (verb) => `hw ${verb} --all${known.nodes.length ? " --node every" : ""}`;

/** Load the paused schedules. */
export async function loadPauses() {
  const { pauses, scheduled } = await get("v1/pauses");
  everywhere = pauses.reduce((sum, pause) => sum + pause.units.length, 0) >= scheduled;
  known.pauses = pauses;
  known.paused = new Map(pauses.flatMap((pause) => pause.units.map((name) => [name, pause])));
}

export const pauseOfAll = () => known.pauses.find((pause) => pause.everything);
/** The nodes whose schedules are all paused; empty if that applies to every node. */
export const pausedOn = () => (everywhere || !known.nodes.length ? "" : ` on ${[...new Set(known.pauses.filter((pause) => pause.everything).map((pause) => nodeOf(pause.units[0])?.name))].join(", ")}`);
/** The pause of a unit or of one of its instances. */
export const pauseOf = (name) => known.paused.get(name.replace(/\.\d+(?=@|$)/, ""));

/** Who paused something, since when and why: text and elements. */
export const about = ({ by, at, until, reason }) => [by && ` by ${by}`, at > 0 && [" since ", time(at)], until && [" until ", time(until)], reason && `: ${reason}`].flat().filter(Boolean);

function askToPause() {
  const input = h("input", { maxlength: REASON_CHARS_MAX });
  const reason = () => input.value.trim();
  act({ title: "Pause all schedules", label: "Pause", text: "Schedules and triggers are paused until you resume them. Active runs continue, and you can still start units manually.",
    fields: h("label", {}, "Reason (visible to everyone)", input), line: () => `${forAll("pause")}${reason() && ` --reason ${quoted(reason())}`}`,
    run: (attempt) => carryOut(attempt, { verb: "pause", targets: [], args: { everything: true, ...(reason() && { reason: reason() }) } }, "all schedules") });
}

async function separatePauses() {
  const pauses = (await get("v1/pauses")).pauses.filter((pause) => !pause.everything);
  return { node: pauses.map((pause) => h("p", { class: "warn" }, `This also resumes ${named(pause.units)}, paused separately`, about(pause))) };
}

function askToResume() {
  act({ preview: { load: separatePauses }, title: "Resume all schedules", label: "Resume", text: "Schedules and triggers become active again. Runs that were scheduled during the pause are skipped.", line: forAll("resume"),
    run: (attempt) => carryOut(attempt, { verb: "resume", targets: [], args: { everything: true } }, "all schedules") });
}

export const resumeAll = () => button("Resume all", forAll("resume"), askToResume);
/** Hidden during a pause, when the banner has the resume button. */
export const pauseAll = () => (!pauseOfAll() || pausedOn()) && button("Pause all", forAll("pause"), askToPause);
