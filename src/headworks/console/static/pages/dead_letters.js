// `#/dead-letters/TOPIC`: the records of a topic that could not be processed, with their errors.

import { act, button } from "../act.js";
import { shellLine } from "../actions.js";
import { h, head, many, nothing, panel, time } from "../parts.js";

const SHOWN_MAX = 50;

function letter({ partition, offset, at, key, value, headers }) {
  const header = (name) => headers.find(([other]) => other === `hw-dead-${name}`)?.[1];
  return h("article", { class: "problem", "data-key": `${partition}:${offset}` }, h("p", { class: "cause" }, header("reason") ?? "No error was recorded."),
    h("pre", { class: "source" }, value ?? "null"), h("p", { class: "soft small" }, time(at), key !== null && ` · key ${key}`, header("group") && ` · rejected by ${header("group")}`));
}

function ask(view, topic, line) {
  const skip = h("input", { type: "checkbox" });
  act({ title: `Redrive the dead letters of ${topic}`, label: "Redrive", text: "The records are processed again. Those that still fail return to this list.", line: () => (skip.checked ? `${line} --skip-undeliverable` : line),
    fields: h("label", { class: "check" }, skip, "Discard dead letters that cannot be sent back, such as unreadable payloads"), done: () => view.draw(),
    run: async ({ send }) => (await send(`v1/dead-letters/${encodeURIComponent(topic)}`, { skip_undeliverable: skip.checked })).summary });
}

export async function page(view) {
  view.refresh({ every_s: 5 });
  const [topic = ""] = view.args;
  const path = encodeURIComponent(topic);
  const { pending, first_pending: first } = await view.get(`v1/dead-letters/${path}`);
  const { records = [] } = pending ? await view.get(`v1/records/${path}.dlq?limit=${SHOWN_MAX}`) : {};
  const line = shellLine(["hw", "topic", "redrive", topic]);
  return [
    head(`Dead letters of ${topic}`, pending > 0 && `${many(pending, "record")} could not be processed. Fix the cause, then redrive.`,
      pending > 0 && button("Redrive", line, () => ask(view, topic, line), { class: "first" })),
    pending ? panel("Newest first", h("a", { href: `#/topics/${path}.dlq` }, "Search all"), records.filter(({ partition, offset }) => offset >= first[partition]).map(letter))
      : h("section", { class: "panel" }, nothing("No dead letters are waiting.")),
  ];
}
