// @ts-check
/** The predicted effects of broker and rack failures. */

import { count, size } from '../format.js';
import { html, useState } from '../html.js';
import { useLive } from '../live.js';
import { Empty, Pill } from '../parts.js';
import { Table } from '../table.js';

/** The maximum number of partitions that a cell names. */
const NAMED_MAX = 5;
/** Each request plans a repair for every broker and rack. */
const REFRESH_MS = 30_000;
/** The wait for the second prediction. The first one after a broker's failure can precede the elections. */
const SETTLE_MS = 3000;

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

/** A prediction that cannot be renewed is not shown, because it may call a failure safe that no longer is.
 * @param {{ query: string }} props */
function Scenarios({ query }) {
    const report = useLive(`v1/cluster/what-if?${query}`, REFRESH_MS, SETTLE_MS);
    if (!report.data || report.error) return html`<${Empty} live=${report} />`;
    return html`<${Table} label="Failures" columns=${COLUMNS} rows=${report.data.scenarios} keyOf=${subject} />`;
}

/** @param {{ brokers: { id: number, alive: boolean, state: string }[] }} props */
export function WhatIf({ brokers }) {
    const [selected, select] = useState(/** @type {number[]} */ ([]));
    const failing = brokers.filter(({ id }) => selected.includes(id)).map(({ id }) => `broker=${id}`);
    // As the key of the predictions, this discards them when a broker fails, returns or changes its state.
    const situation = JSON.stringify(brokers.map(({ id, alive, state }) => [id, alive, state]));
    const toggle = (/** @type {number} */ id) => select(selected.includes(id) ? selected.filter((it) => it !== id) : [...selected, id]);
    return html`<section class="fields"><h2>What if a broker or rack fails?</h2>
        <p class="faint">The numbers count partitions and group coordinators. Brokers that are down now stay down in every row.</p>
        ${
            brokers.length > 1 &&
            html`<div class="bar" style=${{ columnGap: '24px' }} role="group" aria-label="Brokers that fail together"><span>Fail together:</span>
            ${brokers.map(({ id }) => html`<label class="check" key=${id}><input type="checkbox" checked=${selected.includes(id)} onChange=${() => toggle(id)} />Broker ${id}</label>`)}</div>`
        }
        <${Scenarios} key=${situation} query=${failing.join('&')} />
    </section>`;
}
