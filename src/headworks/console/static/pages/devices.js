// The latest readings of every device. The platform searches and paginates.

import { retire, silence } from "../alert_actions.js";
import { alarmBadge, alarmsOf, incomplete } from "../alerts.js";
import { age, badge, chips, count, h, head, linkTo, many, marked, nothing, pager, qualityBadge, searchField, short } from "../parts.js";
import { toNumber } from "../series.js";
import { historyLink, measured } from "../trends.js";

const DEVICES = 30;
const READINGS = 8; // per device, until it is expanded; also the most that one chart page shows
const LAGGING_S = 60; // a reading this much older than the device's newest shows its own age

function readingOf(device, { field, value, unit, at, quality }) {
  const shown = measured(value, unit);
  return h("div", {}, h("dt", {}, field), h("dd", {}, typeof value === "string" ? shown : h("a", { href: historyLink(device.topic, [field], device.key), title: `History of ${field}` }, shown),
    quality !== device.quality && quality !== "good" && qualityBadge(quality), device.at - at > LAGGING_S && h("small", {}, age(at))));
}

function row(view, device, alarms) {
  const { key, topic, stage, readings } = device;
  const id = JSON.stringify([key, topic, stage, device.node]), name = key || short(stage);
  const expanded = view.keep("expanded", () => new Set()), isOpen = expanded.has(id), done = () => view.draw();
  const numeric = readings.filter(({ value }) => toNumber(value) !== null).slice(0, READINGS).map(({ field }) => field);
  return h("article", { class: "device", "data-key": id },
    h("div", { class: "what" }, h("h2", {}, h("a", { href: historyLink(topic, numeric, key) }, marked(name, view.query.filter))),
      h("p", { class: "meta" }, device.running ? qualityBadge(device.quality) : badge("held", "source stopped"), age(device.at), device.node && h("span", {}, device.node), alarms.map(alarmBadge))),
    h("dl", { class: "figures" }, (isOpen ? readings : readings.slice(0, READINGS)).map((entry) => readingOf(device, entry))),
    h("button", { type: "button", class: "quiet", "aria-expanded": String(isOpen), onclick: () => { if (!expanded.delete(id)) expanded.add(id); done(); } },
      !isOpen && readings.length > READINGS ? `${count(readings.length - READINGS)} more` : "Details"),
    isOpen && h("div", { class: "details tools" }, key && [silence({ key }, done), retire(key, done)],
      h("p", { class: "soft small" }, `From ${device.source} through `, h("a", { href: linkTo(stage) }, short(stage)), " to ", h("a", { href: `#/topics/${encodeURIComponent(topic)}` }, topic))));
}

export async function page(view) {
  view.refresh({ every_s: 2 });
  const { filter = "", quality = "" } = view.query, offset = Number(view.query.offset) || 0;
  const response = await view.get(`v1/devices?${new URLSearchParams({ search: filter, offset, limit: DEVICES, ...(quality && { quality }) })}`);
  const { devices, total, omitted } = response;
  const alarms = await alarmsOf(devices.map(({ key }) => key));
  return [head("Devices", many(total, filter || quality ? "matching device" : "device"), searchField(view, "Search devices", "Device, topic or stage"),
    chips("Quality", { "": "All", bad: "Bad quality" }, quality, (chosen) => { view.set({ quality: chosen, offset: "" }); view.draw(); })),
  incomplete(response), omitted > 0 && h("p", { class: "warn" }, "The device list is full, so the devices that have been silent longest are missing."),
  h("section", { class: "panel", "aria-label": "Devices" }, devices.length ? devices.map((device) => row(view, device, alarms(device.topic, device.key)))
    : filter || quality || offset ? nothing("No matching devices.") : nothing("No devices yet.", "They appear when a stage receives readings over MQTT, Modbus, OPC UA or HTTP."), pager(view, offset, DEVICES, total)),
  h("p", { class: "soft small" }, "Values that programs set are under ", h("a", { href: "#/values" }, "Live values"), ".")];
}
