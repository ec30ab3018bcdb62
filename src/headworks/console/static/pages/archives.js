// The stages of this node that write Parquet files; `#/archives/STAGE` charts the files of one.

import { loadChart } from "../connection.js";
import { h, head, nothing } from "../parts.js";
import { PERIODS, timeField } from "../times.js";
import { TopicChart } from "../topic_chart.js";

async function list() {
  const { archives } = await loadChart("{}");
  const link = (name) => h("li", {}, h("a", { class: "mono", href: `#/archives/${encodeURIComponent(name)}?from=86400` }, name));
  return [head("Archives", "Stages on this node with a Parquet target."),
    h("section", { class: "panel" }, archives.length ? h("ul", { class: "in plain" }, archives.map(link)) : nothing("No archives.", "Give a stage a parquet: or s3: target."))];
}

function tools(view, chart) {
  const change = (query) => {
    chart.change({ ...query, zoom: "" });
    between.hidden = view.query.from !== "between";
  };
  const between = h("span", { class: "between", hidden: view.query.from !== "between" }, [["since", "From"], ["until", "Until"]].map(([name, title]) => timeField(title, Number(view.query[name]), (at) => change({ [name]: at }))));
  return h("div", { class: "tools" },
    h("select", { "aria-label": "Period", onchange: (event) => change({ from: event.currentTarget.value }) }, [["", "All time"], ...PERIODS].map(([value, text]) => h("option", { value, selected: value === (view.query.from ?? "") }, text))), between,
    h("input", { type: "search", value: view.query.key ?? "", placeholder: "Key, such as pump-*", "aria-label": "Filter by key", oninput: (event) => chart.change({ key: event.currentTarget.value.trim() }) }));
}

export function page(view) {
  const archive = view.args.join("/");
  if (!archive) return list();
  const chart = view.keep("chart", () => new TopicChart(view, { archive }));
  return [h("div", { class: "head" }, h("div", {}, h("p", { class: "small" }, h("a", { href: "#/archives" }, "Archives"), " / Archive"), h("h1", { class: "mono" }, archive)),
    view.keep("tools", () => tools(view, chart))), chart.draw()];
}
