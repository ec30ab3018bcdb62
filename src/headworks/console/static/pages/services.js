// The servers that recipes provide, with their bound units and last backup.

import { action } from "../actions.js";
import { badge, bytes, command, count, h, head, linkTo, nothing, short, since, state, time } from "../parts.js";

const BINDINGS_MAX = 30;

function bindings(units) {
  const links = units.slice(0, BINDINGS_MAX).map(short).map((name, index) => [index > 0 && ", ", h("a", { href: `#/units?filter=${encodeURIComponent(name)}` }, name)]);
  return units.length ? [links, units.length > BINDINGS_MAX && ` and ${count(units.length - BINDINGS_MAX)} more`] : "none";
}

function servicePanel(service) {
  const name = service.node ? `${service.name}@${service.node}` : service.name;
  const isUsed = service.state !== "unused";
  const rows = {
    recipe: `${service.recipe} ${service.version}`.trim(),
    ports: isUsed && Object.entries(service.ports).map(([key, port]) => (key === "port" ? port : `${port} (${key})`)).join(", "),
    connect: isUsed && service.recipe === "postgresql" && command(`hw service exec ${service.name} psql -l`),
    bindings: isUsed && bindings(service.bindings),
    "last backup": isUsed && (service.last_backup_at ? time(service.last_backup_at, `${since(service.last_backup_at)} ago`) : "none recorded"),
    data: [`${bytes(service.size_bytes)} in `, h("code", {}, service.directory)],
    warning: service.warnings.length > 0 && h("span", { class: "bad" }, service.warnings.map(short).join(" ")),
  };
  return h("section", { class: "panel", "data-key": name, "aria-label": `Service ${name}` },
    h("header", {}, h("div", { class: "tools" }, h("h2", {}, isUsed ? h("a", { href: linkTo(`main/${name}`) }, name) : name), isUsed ? state(service.state) : badge("idle", "unused")),
      isUsed && h("div", { class: "tools" }, action("restart", [`main/${name}`], { class: "small" }))),
    h("dl", { class: "in pairs" }, Object.entries(rows).filter(([, value]) => value).map(([label, value]) => [h("dt", {}, label), h("dd", {}, h("p", {}, value))])));
}

function offsitePanel({ backup_at, drill_at, has_drills, node }) {
  const ago = (at) => (at ? time(at, `${since(at)} ago`) : "none yet");
  const title = node ? `Off-site backups of ${node}` : "Off-site backups";
  const rows = { "last backup": ago(backup_at), "last drill": has_drills ? ago(drill_at) : "disabled" };
  return h("section", { class: "panel", "data-key": title, "aria-label": title },
    h("header", {}, h("div", { class: "tools" }, h("h2", {}, title))),
    h("dl", { class: "in pairs" }, Object.entries(rows).map(([label, value]) => [h("dt", {}, label), h("dd", {}, h("p", {}, value))])));
}

export async function page(view) {
  view.refresh({ every_s: 10 }); // not after each event: a request measures the data directories
  const { services, offsite = [], unreachable = [] } = await view.get("v1/services");
  const missing = unreachable.length ? ` Unreachable nodes are not listed: ${unreachable.map(({ node }) => node).join(", ")}.` : "";
  return [head("Services", `Databases and other servers from recipes.${missing}`, command("hw service ls")),
    ...offsite.map(offsitePanel),
    services.length ? services.map(servicePanel) : h("section", { class: "panel" }, nothing("No service uses a recipe.", "Add one to the services in platform.yaml, such as db: {use: postgresql}."))];
}
