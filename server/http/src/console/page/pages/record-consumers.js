// @ts-check
/** The groups and queues that have passed a record, and those that have not. */

import { path } from '../api.js';
import { due } from '../delivery-time.js';
import { plural } from '../format.js';
import { html, useState } from '../html.js';
import { useLive } from '../live.js';
import { Field, Pill } from '../parts.js';
import { href } from '../route.js';
import { visible } from '../value.js';

/** @typedef {{ group: string, committed: number | null, passed: boolean }} Group
 * @typedef {{ queue: string, state: string | null, delivery_count: number | null, until: number | null }} Queue
 * @typedef {{ groups: Group[], omitted_groups: number, unavailable_coordinators: number,
 *     queues: Queue[], omitted_queues: number, queues_error: string | null }} Consumers */

const REFRESH_MS = 3000;
/** The number of entries above which the list has a filter. */
const UNFILTERED_MAX = 10;

/** The label, the tone and the explanation of each state. A time may follow the explanation.
 * @type {Record<string, [string, string, string]>} */
const STATES = {
    before_start: ['before its start', 'faint', 'the queue was created or reset at a later offset'],
    waiting: ['waiting', 'warn', ''],
    scheduled: ['scheduled', 'warn', 'for'],
    delayed: ['delayed', 'warn', 'until'],
    in_flight: ['in flight', 'warn', 'locked until'],
    dying: ['dying', 'bad', 'its dead letter is not written yet'],
    dead: ['dead', 'bad', 'a redrive delivers it again'],
    cancelled: ['cancelled', 'faint', ''],
    finished: ['finished', 'good', ''],
    no_record: ['unknown', 'faint', 'the record is no longer in the log'],
};

/** @param {Group} group */
const groupRow = ({ group, committed, passed }) =>
    html`<li key=${`group ${group}`}><span>Group <a href=${href(['groups', group])}><bdi>${visible(group)}</bdi></a></span>
        <${Pill} tone=${passed ? 'good' : 'warn'}>${passed ? 'passed' : 'not passed'}</${Pill}>
        <span class="faint">${committed === null ? 'no committed offset' : `committed offset ${committed}`}</span></li>`;

/** @param {Queue} queue */
function queueRow({ queue, state, delivery_count: deliveries, until }) {
    const [label, tone, explanation] = STATES[state ?? ''] ?? [state ?? 'unknown', 'faint', ''];
    const details = [deliveries && `delivered ${plural(deliveries, 'time')}`, until === null ? explanation : `${explanation} ${due(until)}`];
    return html`<li key=${`queue ${queue}`}><span>Queue <a href=${href(['queues', queue])}><bdi>${visible(queue)}</bdi></a></span>
        <${Pill} tone=${tone}>${label}</${Pill}><span class="faint">${details.filter(Boolean).join('; ')}</span></li>`;
}

/** @param {Consumers} props */
function List({ groups, queues, omitted_groups, omitted_queues, unavailable_coordinators: unavailable, queues_error }) {
    const rows = [...queues.map(queueRow), ...groups.map(groupRow)];
    const omitted = [omitted_groups && plural(omitted_groups, 'more group'), omitted_queues && plural(omitted_queues, 'more queue')].filter(Boolean);
    return html`
        ${rows.length > 0 && html`<ul aria-label="Consumers of the record">${rows}</ul>`}
        ${rows.length === 0 && unavailable === 0 && html`<p class="none">no groups or queues to show</p>`}
        ${omitted.length > 0 && html`<p class="warn">Not listed: ${omitted.join(' and ')}. Filter by name to find them.</p>`}
        ${unavailable > 0 && html`<p class="warn">Unknown for the groups of ${plural(unavailable, 'unavailable coordinator')}.</p>`}
        ${queues_error && html`<p class="warn">Unknown for queues: ${queues_error}</p>`}
        ${groups.some((it) => it.passed) && html`<p class="faint">A group passes a record by committing a later offset, even if it skipped the record.</p>`}`;
}

/** @param {{ topic: { name: string, id: string }, partition: number, offset: number }} props */
export function RecordConsumers({ topic, partition, offset }) {
    const [name, setName] = useState(/** @type {string | null} */ (null));
    const query = new URLSearchParams({ offset: String(offset), topic_id: topic.id, name: name ?? '' });
    /** @type {import('../live.js').Live<Consumers>} */
    const { data, error } = useLive(`v1/topics/${path(topic.name, 'partitions', partition)}/consumers?${query}`, REFRESH_MS);
    const hasFilter = name !== null || (data !== null && data.groups.length + data.queues.length > UNFILTERED_MAX);
    return html`<div class="consumers">
        ${hasFilter && html`<${Field} label="Name contains" value=${name ?? ''} set=${setName} />`}
        ${error ? html`<p class="warn">Unknown: ${error.message}</p>` : data ? html`<${List} ...${data} />` : html`<p class="faint">Loading …</p>`}
    </div>`;
}
