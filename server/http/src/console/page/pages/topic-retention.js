// @ts-check
/** The next removal from each partition of a topic, and the holds that delay it. */

import { path } from '../api.js';
import { count, plural, size, time } from '../format.js';
import { html } from '../html.js';
import { useLive } from '../live.js';
import { Table } from '../table.js';

const REFRESH_MS = 10_000;

/** @param {{ name: string }} props */
export function Retention({ name }) {
    const { data } = useLive(`v1/topics/${path(name)}/retention`, REFRESH_MS);
    const rows = (data?.partitions ?? []).filter((/** @type {any} */ it) => it.next_start_offset !== null || it.holder !== null);
    if (rows.length === 0) return null;
    const expiry = (/** @type {any} */ it) => (it.expires_in_days === null ? '' : `, for ${plural(it.expires_in_days, 'more idle day')}`);
    const columns = [
        { name: 'Partition', number: true, of: (it) => it.partition, sort: (it) => it.partition },
        { name: 'Removes offsets below', number: true, of: (it) => count(it.next_start_offset), sort: (it) => it.next_start_offset },
        { name: 'Due', of: (it) => (it.next_removal_ms === null ? '–' : time(it.next_removal_ms)), sort: (it) => it.next_removal_ms },
        { name: 'Held', number: true, of: (it) => (it.holder === null ? '–' : size(it.held_bytes)), sort: (it) => it.held_bytes },
        { name: 'Held for', of: (it) => (it.holder === null ? '–' : html`<bdi>${it.holder}</bdi>${expiry(it)}`), sort: (it) => it.holder },
    ];
    return html`<h2>Retention</h2>
        <${Table} label="Next removals" columns=${columns} rows=${rows} keyOf=${(it) => it.partition} />`;
}
