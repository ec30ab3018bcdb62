// All topics with rates and readers; `#/topics/NAME` has the records of one.

import { quoted } from "../actions.js";
import { known, now } from "../connection.js";
import { moveGroup } from "../offsets.js";
import { bytes, command, count, h, head, linkTo, many, marked, nothing, panel, span, time } from "../parts.js";
import { PERIODS, timeField, timeWord } from "../times.js";
import { TopicChart } from "../topic_chart.js";

const FROM = [["", "Newest first"], ["start", "Oldest first"], ...PERIODS];
const STATE_TOPIC = /\.to\..+\.state$/; // internal to a stage, so listed only when searched for
const PAGE = 50;
const READERS = 10; // per topic in the list …
const READERS_MAX = 100; // … and on its own page
const FOLLOW_MS = 1000;
const TOPIC_MS = 5000; // the refresh interval of rates and readers

const rate = (number) => (number >= 10 ? count(number) : String(Number(number.toFixed(2))));
const behind = (topic) => Math.max(0, ...topic.readers.map((entry) => entry.lag));

/** Some lag is normal, so only late or stopped readers are highlighted. */
function reader({ group, unit, lag, reads, late }) {
  return [unit ? h("a", { href: linkTo(unit) }, group) : group,
    lag && (late || !reads) ? h("b", { class: reads ? "warn" : "bad" }, ` ${many(lag, "record")} behind`) : h("span", { class: "soft" }, lag ? ` ${many(lag, "record")} behind` : " is caught up"),
    !reads && lag > 0 && h("span", { class: "soft" }, ", not running")];
}

/** The readers with the most lag, and the number of the others. */
const slowest = ({ readers }, most) => (readers.length > most ? [...readers].sort((a, b) => b.lag - a.lag).slice(0, most) : readers);
const others = ({ groups = 0 }, most) => groups > most && h("p", { class: "soft small" }, `and ${many(groups - most, "other group")}`);

async function list(view) {
  view.refresh({ every_s: 5 });
  const word = view.query.filter ?? "";
  const order = view.query.sort ?? "";
  const { topics, count: all } = await view.get(`v1/records?filter=${encodeURIComponent(word)}${order === "lag" ? "&sort=lag" : ""}`);
  const search = view.keep("search", () => h("input", { type: "search", value: word, placeholder: "Name", "aria-label": "Filter topics",
    oninput: (event) => { view.set({ filter: event.currentTarget.value.trim() }); view.soon(); } }));
  const title = head("Topics", all > topics.length ? `The first ${topics.length} of ${count(all)}. Filter by name to see others.` : "", search, h("a", { class: "button", href: "#/groups" }, "All groups"), h("a", { class: "button", href: "#/values" }, "Live values"), h("a", { class: "button", href: "#/archives" }, "Archives"), command("hw topic ls"));
  if (!topics.length) {
    return [title, h("section", { class: "panel" }, word ? nothing(`No topic has '${word}' in its name.`) : nothing("No topics.", "Declare them under topics: in platform.yaml. Kafka clients can create them, too."))];
  }
  const sorted = topics.filter(({ name }) => word || !STATE_TOPIC.test(name)).sort((a, b) => (order === "lag" ? behind(b) - behind(a) : order === "rate" ? b.rate - a.rate : 0) || (a.name < b.name ? -1 : 1));
  const sort = (name, text) => h("button", { type: "button", class: "plain", onclick: () => { view.set({ sort: name }); view.draw(); } }, text, order === name && (name ? " ↓" : " ↑"));
  const sorts = (name) => order === name && (name ? "descending" : "ascending");
  return [title, h("section", { class: "panel wide" }, h("table", { class: "cards", "aria-label": "Topics" },
    h("thead", {}, h("tr", {}, h("th", { "aria-sort": sorts("") }, sort("", "Name")), h("th", { class: "n", "aria-sort": sorts("rate") }, sort("rate", "Records/s")), h("th", { class: "n off" }, "Records"), h("th", { class: "n off" }, "Partitions"),
      h("th", { "aria-sort": sorts("lag") }, sort("lag", "Consumer groups")))),
    h("tbody", {}, sorted.map((topic) => h("tr", { "data-key": topic.name }, h("td", {}, h("a", { class: "mono", href: `#/topics/${encodeURIComponent(topic.name)}` }, marked(topic.name, word)), topic.fault && h("p", { class: "bad small" }, topic.fault)),
      h("td", { class: "n", "data-unit": "/s" }, rate(topic.rate)), h("td", { class: "n off" }, count(topic.records)), h("td", { class: "n off" }, count(topic.partitions)),
      h("td", { class: "names" }, topic.readers.length ? slowest(topic, READERS).map((each) => h("div", {}, reader(each))) : h("span", { class: "soft" }, "none"), others(topic, READERS)))))))];
}

/** Load the next page of matching records, or the first with `again`. */
async function load(view, name, seen, again) {
  const number = seen.number = (seen.number ?? 0) + 1;
  const { from = "", key = "", where = "", partition = "", since = "", until = "" } = view.query;
  const parameters = new URLSearchParams({ limit: PAGE, key, where, cursor: again ? "" : seen.cursor });
  if (partition) parameters.set("partition", partition);
  if (from === "start") parameters.set("from", "start");
  else if (from === "between") {
    if (since) parameters.set("since", since);
    if (until) parameters.set("until", until);
  } else if (from) parameters.set("since", seen.since = again ? now() - Number(from) : seen.since);
  try {
    const response = await view.get(`v1/records/${encodeURIComponent(name)}?${parameters}`);
    if (number !== seen.number) return; // the filters have changed meanwhile
    const total = response.left + response.records.length; // offsets in the topic, unless there is a filter
    const passed_s = (performance.now() - seen.at) / 1000;
    Object.assign(seen, { records: again ? response.records : [...seen.records, ...response.records], cursor: response.cursor, left: response.left, fault: null });
    if (again) Object.assign(seen, { rate: passed_s < 10 ? Math.max(0, total - seen.total) / passed_s : null, total, at: performance.now() });
  } catch (fault) {
    if (number === seen.number) seen.fault = fault;
  }
}

const idOf = (message) => `${message.partition}:${message.offset}`;

function record(name, message, key, chosen) {
  const cut = message.value !== null && message.size > 4096;
  const href = `api/v1/records/${encodeURIComponent(name)}/${message.partition}/${message.offset}`;
  const text = message.value === null ? h("span", { class: "soft" }, "null (tombstone)") : message.base64.includes("value") ? h("span", {}, h("span", { class: "soft" }, "binary "), message.value) : message.value;
  const binary = message.base64.includes("key");
  return h("tr", { "data-key": idOf(message), class: chosen === idOf(message) && "chosen" }, h("td", { class: "n off" }, message.partition), h("td", { class: "n off" }, count(message.offset)), h("td", { class: "num" }, time(message.at)),
    h("td", { class: "mono" }, message.key === null ? h("span", { class: "soft" }, "none") : binary ? `binary ${message.key}` : marked(message.key, key.replaceAll("*", ""))),
    h("td", { class: "mono value" }, h("details", {}, h("summary", {}, text), message.headers.length > 0 && h("dl", { class: "pairs" }, message.headers.map(([header, value]) => [h("dt", {}, header), h("dd", {}, value)])),
      h("p", { class: "soft" }, `Partition ${message.partition}, offset ${count(message.offset)}. `, cut && `The first 4 kB of ${bytes(message.size)}. `, h("a", { href, download: "" }, "Download"), " ", h("a", { href: `#/topics/${encodeURIComponent(name)}?at=${idOf(message)}` }, "Link to this record"))),
      (message.fault || cut) && h("p", { class: "raw soft" }, message.fault ? `Cannot be decoded: ${message.fault}.` : `Truncated; the full value is ${bytes(message.size)}.`, h("a", { class: "button", href, download: "" }, "Raw bytes"))));
}

function equivalent(name, { from = "", key = "", where = "", partition = "", since = "", until = "" }) {
  const begin = from === "between" ? since && timeWord(Number(since)) : from === "start" ? "earliest" : from && span(Number(from)).replace(" min", "m").replace(" h", "h").replace("1 d", "24h").replace(" d", "d");
  const end = from === "between" && until ? ` --until ${timeWord(Number(until))}` : "";
  return `hw topic tail ${name}${begin && ` --from ${begin}`}${end}${partition && ` --partition ${partition}`}${key && ` --key ${quoted(key)}`}${where && ` --where ${quoted(where)}`}`;
}

function tools(view, seen, name, partitions) {
  let timer = 0;
  const again = (query) => {
    view.set({ ...query, at: "", ...(["from", "since", "until"].some((name) => name in query) && { zoom: "" }) });
    between.hidden = view.query.from !== "between";
    clearTimeout(timer);
    timer = setTimeout(async () => { await load(view, name, seen, true); view.draw(); }, 300);
  };
  view.leave(() => clearTimeout(timer));
  const field = (query, label, placeholder) => h("input", { type: "search", value: view.query[query] ?? "", placeholder, "aria-label": label, oninput: (event) => again({ [query]: event.currentTarget.value.trim() }) });
  const choice = (query, label, options) => h("select", { "aria-label": label, onchange: (event) => again({ [query]: event.currentTarget.value }) },
    options.map(([value, text]) => h("option", { value, selected: value === (view.query[query] ?? "") }, text)));
  const between = h("span", { class: "between", hidden: view.query.from !== "between" }, ["since", "until"].map((query) =>
    timeField(query === "since" ? "From" : "Until", Number(view.query[query]), (at) => again({ [query]: at ?? "" }))));
  return [
    choice("from", "Start at", FROM), between,
    partitions > 1 && choice("partition", "Partition", [["", "All partitions"], ...Array.from({ length: partitions }, (_, number) => [String(number), `Partition ${number}`])]),
    field("key", "Filter by key", "Key, such as pump-*"), field("where", "Filter by expression", "value.celsius > 80"),
  ];
}

/** Poll for the newest records. */
function follow(view, name, seen) {
  const timer = setInterval(async () => {
    if (!seen.following || seen.busy || known.stopped || document.hidden) return;
    seen.busy = true;
    await load(view, name, seen, true);
    seen.busy = false;
    if (seen.following) view.draw();
  }, FOLLOW_MS);
  view.leave(() => clearInterval(timer));
  return timer;
}

/** The topic's metadata, cached while its records are followed. */
async function about(view, name, seen) {
  if (!(performance.now() - seen.topicAt < TOPIC_MS)) {
    const { topics } = await view.get(`v1/records?filter=${encodeURIComponent(name)}`);
    Object.assign(seen, { topic: topics.find((each) => each.name === name), topicAt: performance.now() });
  }
  return seen.topic;
}

function followed(seen, filtered) {
  if (!seen.following) return "";
  if (filtered || seen.rate == null) return "Showing the latest matching records.";
  return seen.rate > PAGE ? `Showing the latest ${PAGE} of about ${count(seen.rate)} records/s.` : `${rate(seen.rate)} records/s.`;
}

async function topicPage(view, name) {
  view.refresh({ every_s: 10 });
  const seen = view.keep("seen", () => ({ records: [] }));
  const topic = await about(view, name, seen);
  if (seen.number === undefined) {
    if (/^\d+:\d+$/.test(view.query.at ?? "")) Object.assign(seen, { number: 0, records: (await around(view, name)).records });
    else await load(view, name, seen, true);
    if (seen.fault?.status === 404) throw seen.fault;
  }
  view.keep("follow", () => ({ timer: follow(view, name, seen) }));
  const more = async (event) => {
    const button = event.currentTarget;
    button.disabled = seen.continues = true; // survives a redraw, because a second click would discard this response
    await load(view, name, seen, false);
    button.disabled = seen.continues = false;
    view.draw();
  };
  const rows = seen.records.map((each) => record(name, each, view.query.key ?? "", view.query.at));
  const filtered = view.query.key || view.query.where || view.query.from === "between";
  const canFollow = !view.query.from && !view.query.at;
  if (!canFollow) seen.following = false;
  const switcher = canFollow && h("button", { type: "button", "aria-pressed": Boolean(seen.following), onclick: () => { seen.following = !seen.following; view.draw(); } }, "Follow");
  return [
    h("div", { class: "head" }, h("div", {}, h("p", { class: "small" }, h("a", { href: "#/topics" }, "Topics"), " / Topic"), h("h1", { class: "mono" }, name),
      topic && h("p", {}, `${many(topic.records, "record")} in ${many(topic.partitions, "partition")}, ${rate(topic.rate)} records/s`)), view.keep("tools", () => h("div", { class: "tools" }, tools(view, seen, name, topic?.partitions ?? 1)))),
    topic?.fault && h("p", { class: "bad" }, topic.fault),
    name.endsWith(".dlq") && h("p", {}, h("a", { href: `#/dead-letters/${encodeURIComponent(name.replace(/\.dlq$/, ""))}` }, "Inspect and redrive these dead letters")),
    view.keep("chart", () => new TopicChart(view, { topic: name })).draw(seen.records),
    topic && panel("Consumer groups", command(`hw topic lag --topic ${name}`), topic.readers.length
      ? h("ul", { class: "in plain readers" }, slowest(topic, READERS_MAX).map((each) => h("li", { "data-key": each.group }, h("span", {}, reader(each)), moveGroup(each, name, () => { seen.topicAt = 0; view.draw(); }))))
      : nothing("No group reads this topic."), others(topic, READERS_MAX)),
    panel("Records", h("div", { class: "tools" }, h("span", { class: "soft small" }, followed(seen, filtered)), switcher, command(equivalent(name, view.query))), seen.fault ? h("div", { role: "alert" }, nothing(seen.fault.message, seen.fault.hint)) : rows.length
      ? h("div", { class: "wide" }, h("table", { class: "small records", "aria-label": "Records" }, h("thead", {}, h("tr", {}, h("th", { class: "n off" }, "Partition"), h("th", { class: "n off" }, "Offset"), h("th", {}, "Time"), h("th", {}, "Key"), h("th", {}, "Value"))), h("tbody", {}, rows)))
      : nothing(seen.left ? "No matches yet." : "No records.", seen.left ? "" : filtered ? "No records match these filters." : Number(view.query.from) ? "There are none in this period." : view.query.partition ? "There are none in this partition." : "None are stored."),
    seen.left > 0 && !seen.following && h("footer", { class: "head" }, h("span", { class: "soft small" }, filtered ? `${count(seen.left)} records have not been searched yet.` : `${count(seen.left)} more`), h("button", { type: "button", disabled: Boolean(seen.continues), onclick: more }, filtered ? "Continue search" : "Show more"))),
  ];
}

/** For a link to one record: that record, and those before it. */
async function around(view, name) {
  const [partition, offset] = view.query.at.split(":").map(Number);
  return view.get(`v1/records/${encodeURIComponent(name)}?limit=${PAGE}&partition=${partition}&cursor=${partition}:${offset + 1}`);
}

export function page(view) {
  return view.args[0] ? topicPage(view, view.args[0]) : list(view);
}
