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

/** Both act on the dead letters that the page has counted, not on newer ones. */
function buttons(view, topic, { pending, ends }) {
  const line = shellLine(["hw", "topic", "redrive", topic]), records = many(pending, "record");
  const sending = (options) => ({ done: () => view.draw(), run: async ({ send }) => (await send(`v1/dead-letters/${encodeURIComponent(topic)}`, { before: ends, ...options() })).summary });
  function askToRedrive() {
    const skip = h("input", { type: "checkbox" });
    act({ title: `Redrive the dead letters of ${topic}`, label: "Redrive", text: `The readers that failed get ${records} again. Those that still fail return to this list.`, line: () => (skip.checked ? `${line} --skip-undeliverable` : line),
      fields: h("label", { class: "check" }, skip, "Discard those that have no reader to return to, such as messages that never reached the topic"), ...sending(() => ({ skip_undeliverable: skip.checked })) });
  }
  const askToDiscard = () => act({ title: `Discard the dead letters of ${topic}`, label: "Discard", text: `This gives up on ${records}. They leave this list, and can no longer be redriven.`, line: `${line} --discard`, ...sending(() => ({ discard: true })) });
  return [button("Discard", `${line} --discard`, askToDiscard), button("Redrive", line, askToRedrive, { class: "first" })];
}

export async function page(view) {
  view.refresh({ every_s: 5 });
  const [topic = ""] = view.args;
  const path = encodeURIComponent(topic);
  const backlog = await view.get(`v1/dead-letters/${path}`), { pending, first_pending: first, ends } = backlog;
  const { records = [] } = pending ? await view.get(`v1/records/${path}.dlq?limit=${SHOWN_MAX}`) : {};
  const letters = records.filter(({ partition, offset }) => offset >= first[partition] && offset < ends[partition]);
  const note = letters.length < pending ? `Only the newest ${letters.length} are shown.` : letters.length > pending && "A record is listed once for each reader that has rejected it.";
  return [
    head(`Dead letters of ${topic}`, pending > 0 && `${many(pending, "record")} could not be processed. Fix the cause, then redrive.`, pending > 0 && buttons(view, topic, backlog)),
    pending ? panel("Newest first", h("a", { href: `#/topics/${path}.dlq` }, "Search all"), note && h("p", { class: "in soft" }, note), letters.map(letter))
      : h("section", { class: "panel" }, nothing("No dead letters are waiting.")),
  ];
}
