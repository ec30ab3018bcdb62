// Requests reports from `console/reports.py`. Aborting a request cancels its computation.

import { Fault } from "../connection.js";

const SILENCE_MS = 100_000; // longer than the console waits for one time slice
const REVOKE_MS = 60_000;

/**
 * @typedef {{ name: string, type: string, unit: string, decimals: number | null, coverage: string,
 *   title?: string }} Column
 * @typedef {Record<string, any>} Row
 * @typedef {{ name: string, title: string, zone: string, range: string, per: string, columns: Column[], rows: Row[],
 *   totals: Row[], grand_total: Row[], row_count: number, total_count: number, additive: string[],
 *   warnings: string[] }} Report
 * @typedef {{ name: string, title: string, per: string, period_s: number }} Summary
 * @typedef {{ name: string, options: Record<string, string> }} Request
 */

/**
 * @param {Request} request
 * @param {string} format
 */
export function pathOf({ name, options }, format) {
  const query = new URLSearchParams(Object.entries(options).filter(([, value]) => value));
  return `reports/${encodeURIComponent(name)}.${format}${query.size ? `?${query}` : ""}`;
}

const noResponse = () => new Fault({ message: "The console is not responding.", code: "no_answer" });

/**
 * @template T
 * @param {string} path
 * @param {AbortSignal} signal
 * @param {(response: Response) => Promise<T>} read
 * @returns {Promise<T>}
 */
async function request(path, signal, read) {
  try {
    const response = await fetch(path, { signal });
    if (!response.ok) throw new Fault({ ...(await response.json()), status: response.status });
    return await read(response);
  } catch (error) {
    throw error instanceof Fault ? error : noResponse();
  }
}

/**
 * @param {Response} response
 * @returns {AsyncGenerator<any>}
 */
async function* jsonLines(response) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  while (reader) {
    const { value, done } = await reader.read();
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) yield JSON.parse(line);
  }
}

/** @returns {Promise<{ reports: Summary[], shifts: string[] }>} */
export const loadList = () => request("reports", AbortSignal.timeout(SILENCE_MS), (response) => response.json());

/**
 * @param {Request} wanted
 * @param {AbortSignal} signal
 * @param {(progress: string) => void} onProgress
 * @returns {Promise<Report>}
 */
export function loadReport(wanted, signal, onProgress) {
  const attempt = new AbortController();
  const abort = () => attempt.abort();
  let timer = setTimeout(abort, SILENCE_MS);
  signal.addEventListener("abort", abort);
  if (signal.aborted) abort();
  const loading = request(pathOf(wanted, "view"), attempt.signal, async (response) => {
    let report;
    for await (const line of jsonLines(response)) {
      clearTimeout(timer);
      timer = setTimeout(abort, SILENCE_MS);
      if (line.error) throw new Fault(line.error);
      if (line.schema) report = line;
      else onProgress(line.pending);
    }
    if (!report) throw noResponse();
    return report;
  });
  return loading.finally(() => {
    clearTimeout(timer);
    signal.removeEventListener("abort", abort);
  });
}

/**
 * Download a file. Unlike a link, this reports the cause of a failure.
 * @param {string} path
 * @param {string} fileName
 * @param {AbortSignal} signal
 */
export async function saveResponse(path, fileName, signal) {
  const href = URL.createObjectURL(await request(path, signal, (response) => response.blob()));
  Object.assign(document.createElement("a"), { href, download: fileName }).click();
  setTimeout(() => URL.revokeObjectURL(href), REVOKE_MS);
}

/**
 * @param {Request} wanted
 * @param {string} format
 * @param {AbortSignal} signal
 */
export const download = (wanted, format, signal) =>
  saveResponse(pathOf(wanted, format), `${wanted.name}.${format}`, signal);
