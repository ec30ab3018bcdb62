// The status of a cluster's nodes, and the node selector.

import { known } from "./connection.js";
import { badge, command, h, many, panel, time } from "./parts.js";

export const lostNodes = () => known.nodes.filter((node) => node.lost && !node.edge);
/** Edge nodes are expected to go offline, so they do not count as problems. */
export const offlineNodes = () => known.nodes.filter((node) => node.lost && node.edge);
/** When a lost node was last seen, as text and elements. */
export const lastSeen = ({ seen_at: at }) => (at ? [", last seen ", time(at)] : []);

/** A node selector, omitted on a standalone platform. `all` labels an option for all nodes. */
export const nodeChoice = (chosen, choose, all = "") => known.nodes.length > 0 && h("select", { "data-key": "node", "aria-label": "Node", onchange: (event) => choose(event.currentTarget.value) },
  all && h("option", { value: "", "data-key": "*" }, all), known.nodes.map(({ name }) => h("option", { value: name, "data-key": name, selected: name === chosen }, name)));

/** Each node with its state. The counts link to the units. */
export const nodesPanel = () => known.nodes.length > 0 && panel("Nodes", command("hw node ls"), h("ul", { class: "list nodes" }, known.nodes.map((node) =>
  h("li", { "data-key": node.name }, h("b", {}, node.name), h("span", {},
    node.lost ? [node.edge ? badge("idle", "offline") : badge("trouble", "unknown"), lastSeen(node)] : badge(node.draining ? "held" : "fine", node.draining ? "draining" : "up"),
    (node.units > 0 || !node.lost) && [", ", h("a", { href: `#/units?node=${node.name}` }, many(node.units, "unit"))],
    !node.lost && node.problems > 0 && [", ", h("a", { href: `#/units?node=${node.name}&show=problems` }, many(node.problems, "with a problem", "with problems"))])))));
