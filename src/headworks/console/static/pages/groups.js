// All consumer groups, paginated. Only sorting by lag requires the offsets of groups on other pages.

import { command, count, h, head, marked, nothing } from "../parts.js";

const PAGE = 50;

export async function page(view) {
  view.refresh({ every_s: 5 });
  const { filter = "", sort = "" } = view.query;
  const offset = Math.max(0, Number.parseInt(view.query.offset, 10) || 0);
  const { groups, count: all } = await view.get(`v1/groups?${new URLSearchParams({ filter, sort, offset, limit: PAGE })}`);
  const go = (query) => () => { view.set(query); view.draw(); };
  const search = view.keep("search", () => h("input", { type: "search", value: filter, placeholder: "Name", "aria-label": "Filter groups",
    oninput: (event) => { view.set({ filter: event.currentTarget.value.trim(), offset: "" }); view.soon(); } }));
  const column = (name, text, order) => h("th", { class: name && "n", "aria-sort": sort === name && order },
    h("button", { type: "button", class: "plain", onclick: go({ sort: name, offset: "" }) }, text, sort === name && (name === "lag" ? " ↓" : " ↑")));
  const row = (group) => h("tr", { "data-key": group.group }, h("td", { class: "mono names" }, marked(group.group, filter)), h("td", { class: "n" }, count(group.lag)), h("td", { class: "n off" }, count(group.members)),
    h("td", { class: "names" }, group.topics.map((name) => h("div", {}, h("a", { class: "mono", href: `#/topics/${encodeURIComponent(name)}` }, name)))));
  return [head("Consumer groups", "", search, command("hw topic lag")), h("section", { class: "panel wide" },
    groups.length ? h("table", { "aria-label": "Consumer groups" },
      h("thead", {}, h("tr", {}, column("", "Name", "ascending"), column("lag", "Lag", "descending"), h("th", { class: "n off" }, "Members"), h("th", {}, "Topics"))), h("tbody", {}, groups.map(row)))
      : nothing(all ? "No more groups." : filter ? `No group has '${filter}' in its name.` : "No consumer groups."),
    (offset > 0 || all > PAGE) && h("footer", { class: "head" }, h("span", { class: "soft small" }, groups.length > 0 && `${count(offset + 1)} to ${count(offset + groups.length)} of ${count(all)}`), h("div", { class: "tools" },
      h("button", { type: "button", disabled: !offset, onclick: go({ offset: Math.max(0, offset - PAGE) || "" }) }, "Previous"),
      h("button", { type: "button", disabled: offset + PAGE >= all, onclick: go({ offset: offset + PAGE }) }, "Next"))))];
}
