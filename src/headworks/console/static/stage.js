// The pipeline on a stage's page: source, query, targets, record counts, and the newest input and output.

import { button } from "./act.js";
import { nodeIn, preview } from "./connection.js";
import { report } from "./notices.js";
import { badge, command, count, h, nothing, panel, short, span, time } from "./parts.js";

const RECORDS = 5;
const OUTCOMES = { received: "Received", delivered: "Delivered", filtered: "Filtered", unmatched: "Unmatched", late: "Late", expired: "Expired", pending: "In windows", dead: "Dead letters" };
const USUAL = new Set(["received", "delivered", "filtered", "dead"]); // shown even if zero

const isTopic = (address) => /^[\w.-]+$/.test(address);
const addressOf = (address) => (isTopic(address) ? h("a", { class: "mono", href: `#/topics/${address}` }, address) : h("span", { class: "mono" }, address));
const code = (text) => text && h("pre", { class: "source" }, text.trim());

function definition(stage, { source, targets, lookups }) {
  const { rule } = stage;
  const rows = {
    source: addressOf(source),
    fields: code((stage.fields ?? []).map(([name, text]) => `${name.replace("$", "")}: ${text}`).join("\n")),
    lookups: Object.keys(lookups).length > 0 && Object.entries(lookups).map(([table, address]) => h("p", {}, `${table}: `, addressOf(address))),
    window: stage.window_s && span(stage.window_s), SQL: code(stage.sql), program: code(stage.program?.join(" ")), plugin: stage.plugin,
    when: code(rule?.when), until: code(rule?.until), for: rule?.for_s && span(rule.for_s), "silent for": rule?.silent_s && span(rule.silent_s),
    targets: targets.map((target) => h("p", {}, addressOf(target))),
  };
  return h("dl", { class: "in pairs" }, Object.entries(rows).filter(([, value]) => value).map(([name, value]) => [h("dt", {}, name), h("dd", {}, value)]));
}

function progressOf({ target, problem, waiting, counts }) {
  const figure = (title, number) => h("div", {}, h("dt", {}, title), h("dd", {}, count(number)));
  const status = problem === "starting" ? badge("held", problem) : problem ? badge("trouble", "blocked") : badge("fine", "delivering");
  return h("div", { class: "in target", "data-key": target }, h("div", { class: "tools" }, status, h("span", { class: "mono" }, target), h("span", { class: "soft small" }, "(records in this run)")),
    problem && problem !== "starting" && h("p", { class: "bad" }, problem),
    h("dl", { class: "figures" }, counts && Object.entries(OUTCOMES).filter(([name]) => counts[name] || USUAL.has(name)).map(([name, title]) => figure(title, counts[name])), figure("Waiting", waiting)));
}

/** No topic stores the records at this end of the stage, so they are sampled on request. */
function sampled(view, title, instance, input) {
  const sample = view.keep(title, () => ({})), stage = instance.replace(/\.\d+$/, "");
  const load = () => report(`Sample ${short(stage)}`, async () => {
    Object.assign(sample, await preview({ stage, input }));
    view.draw();
    return `Sampled ${short(stage)}`;
  });
  return panel(title, button("Sample", `hw stage try ${short(stage)}${input ? " --sql 'select * from records'" : ""}`, load, { class: "small" }),
    sample.text ? h("div", { class: "in" }, code(sample.text)) : nothing(input ? "The source is not a topic." : "No target is a topic.", `Sample ${input ? "reads a few records from it" : "transforms the newest input"}, and writes nothing.`));
}

function recent(view, title, topic) {
  const { records, fault } = view.background(`v1/records/${topic}?limit=${RECORDS}`);
  return panel(title, addressOf(topic), records?.length ? h("ol", { class: "list samples", "aria-label": title }, records.map((record) =>
    h("li", {}, time(record.at), h("span", { class: "mono" }, h("b", {}, record.key), ` ${record.value}`)))) : nothing(fault?.message ?? (records ? "No records yet." : "Loading …")));
}

/** `stage`: the `stage` of the instance's spec. */
export async function pipeline(view, instance, stage) {
  const detail = await view.get(`v1/stages/${instance}`).catch((fault) => { if (!nodeIn(instance)) throw fault; }); // another node may be unreachable
  if (!detail) return null;
  const summary = (...more) => panel("Pipeline", command(`hw stage try ${short(instance)}`), definition(stage, detail), detail.progress.map(progressOf), more);
  if (nodeIn(instance)) return summary(); // that node may have its own topics
  const output = detail.targets.find(isTopic);
  const isCopy = !(stage.fields?.length || stage.sql || stage.program?.length || stage.plugin);
  const input = isTopic(detail.source) ? detail.source : stage.raw || (isCopy && output);
  const rejecting = isTopic(detail.source) ? detail.source : output;
  const { pending } = rejecting ? view.background(`v1/dead-letters/${rejecting}`) : {};
  return [summary(pending > 0 && h("footer", {}, h("a", { href: `#/dead-letters/${rejecting}` }, `Inspect dead letters (${count(pending)})`))),
    h("div", { class: "halves" },
      input ? recent(view, "Recent input", input) : sampled(view, "Recent input", instance, true),
      output ? recent(view, "Recent output", output) : sampled(view, "Recent output", instance, false))];
}
