// @ts-check
/** The predicted effects of broker and rack failures. */

import { count, size } from '../format.js';
import { html, useState } from '../html.js';
import { useLive } from '../live.js';
import { Empty, Failure, Pill } from '../parts.js';
import { Table } from '../table.js';

/** The maximum number of partitions that a cell names. */
const NAMED_MAX = 5;
/** Each request plans a repair for every broker and rack. */
const REFRESH_MS = 30_000;

/** @typedef {{ brokers: number[], rack: string | null, metadata_stops: boolean, stopped: string[], stopped_count: number,
 *     without_copy: string[], without_copy_count: number, under_replicated: number, repair: string, repair_bytes: number,
 *     missing_bytes: number }} Scenario */

/** @param {Scenario} scenario */
const subject = ({ rack, brokers }) => (rack === null ? `Broker${brokers.length > 1 ? 's' : ''} ${brokers.join(', ')}` : `Rack ${rack}`);

/** @param {string[]} names @param {number} total */
function affected(names, total) {
    if (total === 0) return 'none';
    const shown = names.slice(0, NAMED_MAX);
    return html`<${Pill} tone="bad">${count(total)}</${Pill}> ${[...shown, ...(total > shown.length ? ['…'] : [])].join(', ')}`;
}

/** @param {Scenario} scenario */
function repair(scenario) {
    const missing = `no room for ${size(scenario.missing_bytes)}`;
    const [tone, verdict, reason] = {
        fits: ['good', 'fits', `${size(scenario.repair_bytes)} to copy`],
        lacks_space: ['warn', 'does not fit', missing],
        lacks_brokers: ['faint', 'waits', 'no spare broker'],
        needs_recovery: ['bad', 'needs recovery', `a quorum is lost${scenario.missing_bytes > 0 ? `; ${missing}` : ''}`],
    }[scenario.repair] ?? ['faint', 'unknown', 'a broker reports no sizes'];
    return html`<${Pill} tone=${tone}>${verdict}</${Pill}> ${reason}`;
}

/** @type {import('../table.js').Column<Scenario>[]} */
const COLUMNS = [
    { name: 'Failure', of: subject },
    { name: 'Metadata', of: (it) => (it.metadata_stops ? html`<${Pill} tone="bad">stops</${Pill}>` : 'continues') },
    { name: 'Stopped', kind: 'wide', of: (it) => affected(it.stopped, it.stopped_count) },
    { name: 'No copy', kind: 'wide', of: (it) => affected(it.without_copy, it.without_copy_count) },
    { name: 'Under-replicated', number: true, of: (it) => count(it.under_replicated) },
    { name: 'Repair', kind: 'wide', of: repair },
];

/** @param {{ brokers: { id: number }[] }} props */
export function WhatIf({ brokers }) {
    const [selected, select] = useState(/** @type {number[]} */ ([]));
    const failing = brokers.filter(({ id }) => selected.includes(id)).map(({ id }) => `broker=${id}`);
    const report = useLive(`v1/cluster/what-if?${failing.join('&')}`, REFRESH_MS);
    const toggle = (/** @type {number} */ id) => select(selected.includes(id) ? selected.filter((it) => it !== id) : [...selected, id]);
    return html`<section class="fields"><h2>What if a broker or rack fails?</h2>
        <p class="faint">The numbers count partitions and group coordinators. Brokers that are down now stay down in every row.</p>
        ${
            brokers.length > 1 &&
            html`<div class="bar" role="group" aria-label="Brokers that fail together"><span>Fail together:</span>
            ${brokers.map(({ id }) => html`<label class="check" key=${id}><input type="checkbox" checked=${selected.includes(id)} onChange=${() => toggle(id)} />Broker ${id}</label>`)}</div>`
        }
        ${
            report.data
                ? html`<${Failure} error=${report.error} /><${Table} label="Failures" columns=${COLUMNS} rows=${report.data.scenarios} keyOf=${subject} />`
                : html`<${Empty} live=${report} />`
        }
    </section>`;
}
