// @ts-check
/** The backlog and the rates of a queue over time. Nodes keep no history of them, so the page collects its own samples. */

import { Chart } from '../chart.js';
import { count, short } from '../format.js';
import { Unknown } from '../health.js';
import { html, useEffect, useState } from '../html.js';
import { backlog } from '../queues.js';

/** @typedef {import('../chart.js').Point} Point
 * @typedef {import('../queues.js').Counted} Counted
 * @typedef {{ at: number, of: Counted | null }} Sample `of` is null where the counts are unknown or incomplete. */

const HISTORY_MS = 600_000;
/** The time between two samples beyond which the chart shows a gap, as after a failure or while the tab was hidden. */
const GAP_MS = 15_000;
/** A sample replaces one that is younger than this, because a rate over a moment would be a spike. */
const STEP_MS_MIN = 500;

/** @param {Sample[]} samples @param {Counted} queue @param {number} at @returns {Sample[]} */
export function withSample(samples, queue, at) {
    const kept = samples.filter((it) => it.at >= at - HISTORY_MS && it.at <= at - STEP_MS_MIN);
    const last = kept.at(-1);
    if (last && at - last.at > GAP_MS) kept.push({ at: (last.at + at) / 2, of: null });
    return [...kept, { at, of: queue.unavailable_partitions ? null : { counts: queue.counts } }];
}

/** Returns the growth of a total per second. It is unknown where the total falls, as it does when the queue is reset.
 * @param {Sample[]} samples @param {'acknowledged_total' | 'dead_total'} field @returns {Point[]} */
export function ratesOf(samples, field) {
    return samples.slice(1).map(({ at, of }, index) => {
        const before = samples[index];
        const growth = of && before.of ? of.counts[field] - before.of.counts[field] : -1;
        return { at, value: growth < 0 ? null : (1000 * growth) / (at - before.at) };
    });
}

/** @param {{ title: string, label: string, points: Point[], write: (value: number) => string, isStale: boolean }} props */
function Card({ title, label, points, write, isStale }) {
    const now = points.at(-1)?.value;
    return html`<section class="card" aria-label=${label}><h2 class="label">${title}</h2>
        <div class="large">${isStale || now === null ? html`<${Unknown} />` : now === undefined ? '–' : write(now)}</div>
        <${Chart} points=${points} format=${short} label=${label} />
    </section>`;
}

/** @param {{ queue: Counted, isStale: boolean }} props Each new `queue` is a sample. `isStale` is whether its refresh has failed. */
export function QueueCharts({ queue, isStale }) {
    const [samples, setSamples] = useState(/** @type {Sample[]} */ ([]));
    useEffect(() => setSamples((before) => withSample(before, queue, Date.now())), [queue]);
    const backlogs = samples.map(({ at, of }) => ({ at, value: of && backlog(of) }));
    const rate = (/** @type {string} */ title, /** @type {'acknowledged_total' | 'dead_total'} */ field) =>
        html`<${Card} title=${title} label=${`${title} per second`} points=${ratesOf(samples, field)} isStale=${isStale}
            write=${(/** @type {number} */ value) => `${short(value)}/s`} />`;
    return html`<div class="cards rates">
        <${Card} title="Backlog" label="Backlog" points=${backlogs} write=${count} isStale=${isStale} />
        ${rate('Acknowledged', 'acknowledged_total')}
        ${rate('Dead', 'dead_total')}
    </div>`;
}
