// Resets a consumer group's offsets. Exactly the previewed offsets are submitted.

import { button, confirm, notice, shellLine } from "./actions.js";
import { Fault, get, now, post } from "./connection.js";
import { command, count, h, many, short } from "./parts.js";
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

async function nameMembers(group, topic) {
  const progress = notice(`Loading the members of ${group} …`);
  try {
    const { members } = await get(`v1/groups/${encodeURIComponent(group)}/offsets?${new URLSearchParams({ topic })}`);
    progress.done(`Members of ${group}`, h("span", {}, members || "No active members."));
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault;
    progress.fail(fault.message, fault.hint);
  }
}

function ask(group, topic, done) {
  const asked = { place: "start", at: instant(typed(now() - 3600)), offset: "" };
  let plan = null, turn = 0;
  const preview = h("div", { role: "status" });
  const line = h("div", {});
  const field = h("div", { hidden: true }, timeField("Time", asked.at, (at) => { asked.at = at; look(); }));
  const number = h("label", { hidden: true }, "Offset for all partitions", h("input", { inputmode: "numeric", autocomplete: "off", oninput: (event) => { asked.offset = event.currentTarget.value.trim(); look(); } }));
  const choice = h("label", {}, "Reset to", h("select", { onchange: (event) => { asked.place = event.currentTarget.value; field.hidden = asked.place !== "time"; number.hidden = asked.place !== "offset"; look(); } },
    Object.entries(PLACES).map(([value, text]) => h("option", { value }, text))));
  const setMissing = confirm({ title: `Reset offsets of ${group}`, label: "Reset", text: `The group resumes reading ${topic} at the new offsets. No records are deleted.`, body: [choice, field, number, preview], line },
    () => move(group, topic, plan, done));

  async function look() {
    const mine = ++turn;
    plan = null;
    setMissing(true);
    if (asked.place === "time" && asked.at === null) { preview.replaceChildren("Choose a time."); return; }
    if (asked.place === "offset" && !/^\d{1,15}$/.test(asked.offset)) { preview.replaceChildren("Enter an offset, such as 1200."); return; }
    const to = asked.place === "time" ? timeWord(asked.at) : { start: "earliest", end: "latest", offset: asked.offset }[asked.place];
    line.replaceChildren(command(`hw topic reset ${shellLine([group, topic])} --to ${to} --yes`));
    const query = new URLSearchParams({ topic, ...({ time: { since: asked.at }, offset: { offset: asked.offset } }[asked.place] ?? { from: asked.place }) });
    try {
      const answer = await get(`v1/groups/${encodeURIComponent(group)}/offsets?${query}`);
      if (mine !== turn) return;
      plan = answer;
      preview.replaceChildren(table(answer));
      setMissing(false);
    } catch (fault) {
      if (!(fault instanceof Fault)) throw fault;
      if (mine === turn) preview.replaceChildren(h("p", { class: "bad" }, fault.message, " ", fault.hint));
    }
  }
  look();
}

function table({ partitions }) {
  const describe = ({ from, to }) => (from === null || from === to ? "" : from > to ? `${many(from - to, "record")} replayed` : `${many(to - from, "record")} skipped`);
  return h("div", { class: "wide preview", tabindex: "0" }, h("table", { class: "small", "aria-label": "New offsets" },
    h("thead", {}, h("tr", {}, h("th", { class: "n" }, "Partition"), h("th", { class: "n" }, "Current offset"), h("th", { class: "n" }, "New offset"), h("th", {}, "Effect"))),
    h("tbody", {}, partitions.map((partition) => h("tr", {}, h("td", { class: "n" }, partition.partition), h("td", { class: "n" }, partition.from === null ? "none" : count(partition.from)), h("td", { class: "n" }, count(partition.to)), h("td", {}, describe(partition)))))));
}

async function move(group, topic, { partitions }, done) {
  const progress = notice(`Reset offsets of ${group} …`);
  try {
    const offsets = Object.fromEntries(partitions.map((partition) => [partition.partition, partition.to]));
    const answer = await post(`v1/groups/${encodeURIComponent(group)}/offsets`, { topic, offsets });
    const wrong = answer.partitions.filter((partition) => partition.to !== offsets[partition.partition]);
    if (wrong.length) progress.fail(`Reset offsets of ${group}: ${many(wrong.length, "partition")} not at the requested offset`, `Partition ${wrong[0].partition} resumes at offset ${wrong[0].to}.`);
    else progress.done(`Offsets of ${group} were reset`, `The group resumes at the new offsets in ${many(partitions.length, "partition")} of ${topic}.`);
  } catch (fault) {
    if (!(fault instanceof Fault)) throw fault;
    progress.fail(`Reset offsets of ${group}: ${fault.message}`, fault.hint, fault);
  }
  done();
}
