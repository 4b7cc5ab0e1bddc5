// @ts-check
/** The list of queues and their counts, for all pages that show them. */

import { count, plural, span } from './format.js';
import { html } from './html.js';
import { useLive } from './live.js';
import { href } from './route.js';

/** @typedef {{ counts: Record<string, number>, unavailable_partitions?: number }} Counted
 * @typedef {{ lock_ms: number, deliveries_max: number, locks_max: number, backoff_ms: number, backoff_max_ms: number,
 *     dead_letter_topic?: string, order_by_key: boolean }} Config
 * @typedef {Counted & { name: string, topics: string[], config: Config, oldest_ready_age_ms?: number | null, scheduled?: number,
 *     delay_ms?: number, next_due_at?: number | null }} Summary
 * @typedef {{ topic: string, partition: number, offset: number }} Place
 * @typedef {{ queues: Summary[], isLoading: boolean, error: Error | null }} Queues */

const REFRESH_MS = 5000;

/** Loads the queues that the user may describe. A node that lacks the route has no queues.
 * @param {boolean} [isNeeded] @returns {Queues} */
export function useQueues(isNeeded = true) {
    const { data, error } = useLive(isNeeded ? 'v1/queues' : null, REFRESH_MS);
    const isUnsupported = /** @type {{ status?: number } | null} */ (error)?.status === 404;
    return { queues: data?.queues ?? [], isLoading: isNeeded && data === null && error === null, error: isUnsupported ? null : error };
}

/** @param {Summary[]} queues @param {string} topic @returns {Summary[]} */
export const readersOf = (queues, topic) => queues.filter((it) => it.topics.includes(topic));

/** Returns the number of unfinished records.
 * @param {Counted} of @returns {number} */
export const backlog = ({ counts }) => counts.ready + counts.locked + counts.delayed + counts.dying;

/** Formats a count, which is a lower bound while partitions are unavailable.
 * @param {Counted} of @param {number} value @returns {string} */
export function amount(of, value) {
    if (!of.unavailable_partitions) return count(value);
    return value === 0 ? 'unknown' : `≥ ${count(value)}`;
}

/** Formats a count with its noun, as `amount` does.
 * @param {Counted} of @param {number} value @param {string} name @returns {string} */
export function amountOf(of, value, name) {
    if (!of.unavailable_partitions) return plural(value, name);
    return value === 0 ? `an unknown number of ${name}s` : `at least ${plural(value, name)}`;
}

/** Formats the age of the oldest ready record.
 * @param {Summary} of @returns {string} */
export function oldestReady(of) {
    const age = of.oldest_ready_age_ms ?? null;
    if (age === null) return of.counts.ready > 0 || of.unavailable_partitions ? 'unknown' : '–';
    return `${of.unavailable_partitions ? '≥ ' : ''}${span(age / 1000)}`;
}

/** @param {{ name: string }} props */
export const QueueLink = ({ name }) => html`<a href=${href(['queues', name])}><bdi>${name}</bdi></a>`;

/** @param {Place} of @returns {string} */
export const position = (of) => `${of.topic}-${of.partition} at ${of.offset}`;

/** @param {{ of: Place }} props */
export const RecordLink = ({ of }) =>
    html`<a href=${href(['topics', of.topic, 'records'], { from: of.offset, partition: of.partition, limit: 1 })}>${position(of)}</a>`;
