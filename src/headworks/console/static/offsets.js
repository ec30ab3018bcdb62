// Resets a consumer group's offsets. Exactly the previewed offsets are submitted.

import { act, button } from "./act.js";
import { shellLine } from "./actions.js";
import { Fault, get, now } from "./connection.js";
import { report } from "./notices.js";
import { count, h, many, short } from "./parts.js";
import { instant, timeField, timeWord, typed } from "./times.js";

const PLACES = { start: "Earliest record", end: "Latest (skip existing records)", time: "A point in time", offset: "A specific offset" };

/** Disabled while the group has members, because they would not notice the change. */
export function moveGroup({ group, unit, movable, members }, topic, done) {
  const line = shellLine(["hw", "topic", "reset", group, topic]);
  if (group.startsWith("trigger.")) return h("span", { class: "soft small" }, "Read-only position of a data trigger");
  if (!movable) {
    return h("span", { class: "soft small" }, "Stop its consumers to reset offsets", unit && [": ", h("code", {}, `hw stop ${short(unit)}`)], " ",
      members > 0 && h("button", { type: "button", class: "small", onclick: () => nameMembers(group, topic) }, "Show members", h("span", { class: "hidden" }, ` of ${group}`)));
  }
  return button(["Reset offsets", h("span", { class: "hidden" }, ` of ${group}`)], line, () => ask(group, topic, done), { class: "small" });
}

const nameMembers = (group, topic) => report(`Members of ${group}`, async () => {
  const { members } = await get(`v1/groups/${encodeURIComponent(group)}/offsets?${new URLSearchParams({ topic })}`);
  return `Members of ${group}: ${members || "none"}`;
});

function ask(group, topic, done) {
  const asked = { place: "start", at: instant(typed(now() - 3600)), offset: "" };
  const path = `v1/groups/${encodeURIComponent(group)}/offsets`;
  const field = h("div", { hidden: true }, timeField("Time", asked.at, (at) => { asked.at = at; }));
  const number = h("label", { hidden: true }, "Offset for all partitions", h("input", { inputmode: "numeric", autocomplete: "off", oninput: (event) => { asked.offset = event.currentTarget.value.trim(); } }));
  const choice = h("label", {}, "Reset to", h("select", { onchange: (event) => { asked.place = event.currentTarget.value; field.hidden = asked.place !== "time"; number.hidden = asked.place !== "offset"; } },
    Object.entries(PLACES).map(([value, text]) => h("option", { value }, text))));
  const to = () => ({ start: "earliest", end: "latest", offset: asked.offset || "OFFSET", time: asked.at === null ? "TIME" : timeWord(asked.at) })[asked.place];

  async function load({ place, at, offset }) {
    if (place === "time" && at === null) throw new Fault({ message: "Choose a time." });
    if (place === "offset" && !/^\d{1,15}$/.test(offset)) throw new Fault({ message: "Enter an offset, such as 1200." });
    const plan = await get(`${path}?${new URLSearchParams({ topic, ...({ time: { since: at }, offset: { offset } }[place] ?? { from: place }) })}`);
    return { node: table(plan), value: plan.partitions };
  }

  async function run({ send, previewed: partitions }) {
    const offsets = Object.fromEntries(partitions.map((partition) => [partition.partition, partition.to]));
    const wrong = (await send(path, { topic, offsets })).partitions.filter((partition) => partition.to !== offsets[partition.partition]);
    if (wrong.length) return { text: `Reset offsets of ${group}: ${many(wrong.length, "partition")} not at the requested offset`, more: `Partition ${wrong[0].partition} resumes at offset ${wrong[0].to}.`, isFailure: true };
    return { text: `Offsets of ${group} were reset`, more: `The group resumes at the new offsets in ${many(partitions.length, "partition")} of ${topic}.` };
  }

  act({ title: `Reset offsets of ${group}`, label: "Reset", text: `The group resumes reading ${topic} at the new offsets. No records are deleted.`, fields: [choice, field, number],
    preview: { input: () => ({ ...asked }), load }, line: () => `hw topic reset ${shellLine([group, topic])} --to ${to()} --yes`, run, done });
}

function table({ partitions }) {
  const describe = ({ from, to }) => (from === null || from === to ? "" : from > to ? `${many(from - to, "record")} replayed` : `${many(to - from, "record")} skipped`);
  return h("div", { class: "wide preview", tabindex: "0" }, h("table", { class: "small", "aria-label": "New offsets" },
    h("thead", {}, h("tr", {}, h("th", { class: "n" }, "Partition"), h("th", { class: "n" }, "Current offset"), h("th", { class: "n" }, "New offset"), h("th", {}, "Effect"))),
    h("tbody", {}, partitions.map((partition) => h("tr", {}, h("td", { class: "n" }, partition.partition), h("td", { class: "n" }, partition.from === null ? "none" : count(partition.from)), h("td", { class: "n" }, count(partition.to)), h("td", {}, describe(partition)))))));
}
