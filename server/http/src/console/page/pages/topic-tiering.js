// @ts-check
/** Where the records of a tiered topic are, and what keeps them from being uploaded or read. */

import { path } from '../api.js';
import { count, plural, size, span } from '../format.js';
import { html } from '../html.js';
import { useLive } from '../live.js';
import { href } from '../route.js';
import { Table } from '../table.js';

/** The maximum number of problems that are listed. */
const LISTED_MAX = 10;
const REFRESH_MS = 5000;

/** @typedef {{ partitions: any[], problems: string[] }} TopicTiering */

/** Keeps the state of a topic's tiered partitions up to date.
 * @param {any} topic @returns {TopicTiering} */
export function useTiering(topic) {
    // A user who may not see the settings has to ask.
    const setting = topic?.config.find((/** @type {any} */ it) => it.name === 'remote.storage.enable');
    const mayBeTiered = topic && (topic.config.length === 0 || setting?.value === 'true');
    const live = useLive(mayBeTiered ? `v1/tiering?topic=${path(topic.name)}` : null, REFRESH_MS);
    // Two brokers can report a partition while its leader changes.
    const partitions = new Map();
    const problems = [];
    for (const node of (mayBeTiered && live.data?.nodes) || []) {
        if (node.error) problems.push(`Node ${node.node} cannot use the location: ${node.error}`);
        for (const it of node.partitions) {
            partitions.set(it.partition, it);
            if (it.error && !node.error) problems.push(`Uploads of partition ${it.partition} fail: ${it.error}`);
            for (const { first_offset: first, last_offset: last, reason } of it.unreadable) {
                problems.push(`Offsets ${first} to ${last} of partition ${it.partition} are unreadable: ${reason}`);
            }
        }
    }
    return { partitions: [...partitions.values()].sort((a, b) => a.partition - b.partition), problems };
}

/** @param {{ name: string, tiering: TopicTiering }} props */
export function TierLabel({ name, tiering: { partitions, problems } }) {
    const link = href(['topics', name, 'partitions']);
    if (problems.length > 0) return html`<a class="pill bad" href=${link}>${plural(problems.length, 'tiered storage problem')}</a>`;
    const total = (/** @type {string} */ field) => size(partitions.reduce((sum, it) => sum + it[field], 0));
    return partitions.length > 0 && html`<a class="pill" href=${link}>${total('local_bytes')} local, ${total('remote_bytes')} remote</a>`;
}

/** @param {{ tiering: TopicTiering }} props */
export function Tiering({ tiering: { partitions, problems } }) {
    if (partitions.length === 0 && problems.length === 0) return null;
    const column = (name, field, format) => ({ name, number: true, of: (it) => format(it[field]), sort: (it) => it[field] });
    const columns = [
        column('Partition', 'partition', String),
        column('First local offset', 'local_start_offset', count),
        column('Next offset to upload', 'remote_end_offset', count),
        column('Local', 'local_bytes', size),
        column('Remote', 'remote_bytes', size),
        column('Objects', 'objects', count),
        column('To upload', 'upload_lag_bytes', size),
        column('Upload lag', 'upload_lag_ms', (ms) => span(ms / 1000)),
    ];
    const lines = problems.slice(0, LISTED_MAX);
    if (problems.length > LISTED_MAX) lines.push(plural(problems.length - LISTED_MAX, 'more problem'));
    return html`<h2>Tiered storage</h2>
        ${lines.length > 0 && html`<div class="notice">${lines.map((line) => html`<div>${line}</div>`)}</div>`}
        <${Table} label="Tiered partitions" columns=${columns} rows=${partitions} keyOf=${(it) => it.partition} />`;
}
