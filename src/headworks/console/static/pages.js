// All pages, in menu order. A page with `within` has no entry, and highlights that of another page. A phone shows the first four entries.

import { page as overview } from "./pages/overview.js";
import { page as alert } from "./pages/alert.js";
import { page as alertHistory } from "./pages/alert_history.js";
import { page as episode } from "./pages/episode.js";
import { page as silences } from "./pages/silences.js";
import { page as devices } from "./pages/devices.js";
import { page as trends } from "./pages/trends.js";
import { page as dashboards } from "./pages/dashboards.js";
import { page as reports } from "./pages/reports.js";
import { page as deadLetters } from "./pages/dead_letters.js";
import { page as units } from "./pages/units.js";
import { page as unit } from "./pages/unit.js";
import { page as services } from "./pages/services.js";
import { page as logs } from "./pages/logs.js";
import { page as schedule } from "./pages/schedule.js";
import { page as topics } from "./pages/topics.js";
import { page as groups } from "./pages/groups.js";
import { page as values } from "./pages/values.js";
import { page as archives } from "./pages/archives.js";
import { page as graph } from "./pages/graph.js";
import { page as apps } from "./pages/apps.js";
import { page as events } from "./pages/events.js";
import { page as machines } from "./pages/machines.js";
import { page as health } from "./pages/health.js";
import { page as volumes } from "./pages/volumes.js";
import { page as access } from "./pages/access.js";

export const PAGES = [
  { name: "overview", title: "Overview", page: overview },
  { name: "alerts", within: "overview", page: alert },
  { name: "episodes", within: "overview", page: episode },
  { name: "history", within: "overview", page: alertHistory },
  { name: "silences", within: "overview", page: silences },
  { name: "devices", title: "Devices", page: devices },
  { name: "trends", title: "Trends", page: trends },
  { name: "dashboards", title: "Dashboards", page: dashboards },
  { name: "reports", title: "Reports", page: reports },
  { name: "units", title: "Units", page: units },
  { name: "unit", within: "units", page: unit },
  { name: "apps", title: "Apps", page: apps },
  { name: "services", title: "Services", page: services },
  { name: "logs", title: "Logs", page: logs },
  { name: "schedule", title: "Schedule", page: schedule },
  { name: "topics", title: "Topics", page: topics },
  { name: "groups", within: "topics", page: groups },
  { name: "values", within: "topics", page: values },
  { name: "archives", within: "topics", page: archives },
  { name: "dead-letters", within: "topics", page: deadLetters },
  { name: "graph", title: "Graph", page: graph },
  { name: "events", title: "Events", page: events },
  { name: "machines", title: "Machines", page: machines },
  { name: "health", title: "Health", page: health },
  { name: "volumes", within: "health", page: volumes },
  { name: "access", title: "Access", role: "admin", page: access },
];
