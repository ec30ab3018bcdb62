// The status of a cluster's nodes, and the node selector.

import { known } from "./connection.js";
import { badge, command, h, many, panel, time } from "./parts.js";

export const lostNodes = () => known.nodes.filter((one) => one.lost && !one.edge);
/** Edge nodes are expected to go offline, so they do not count as problems. */
export const offlineNodes = () => known.nodes.filter((one) => one.lost && one.edge);
/** When a lost node was last seen, as text and elements. */
export const lastSeen = ({ seen_at: at }) => (at ? [", last seen ", time(at)] : []);

/** A node selector, omitted on a standalone platform. `all` labels an option for all nodes. */
export const nodeChoice = (chosen, choose, all = "") => known.nodes.length > 0 && h("select", { "data-key": "node", "aria-label": "Node", onchange: (event) => choose(event.currentTarget.value) },
  all && h("option", { value: "", "data-key": "*" }, all), known.nodes.map(({ name }) => h("option", { value: name, "data-key": name, selected: name === chosen }, name)));

/** Each node with its state. The counts link to the units. */
export const nodesPanel = () => known.nodes.length > 0 && panel("Nodes", command("hw node ls"), h("ul", { class: "list nodes" }, known.nodes.map((one) =>
  h("li", { "data-key": one.name }, h("b", {}, one.name), h("span", {},
    one.lost ? [one.edge ? badge("idle", "offline") : badge("trouble", "unknown"), lastSeen(one)] : badge(one.draining ? "held" : "fine", one.draining ? "draining" : "up"),
    (one.units > 0 || !one.lost) && [", ", h("a", { href: `#/units?node=${one.name}` }, many(one.units, "unit"))],
    !one.lost && one.problems > 0 && [", ", h("a", { href: `#/units?node=${one.name}&show=problems` }, many(one.problems, "with a problem", "with problems"))])))));
