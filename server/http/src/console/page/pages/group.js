// @ts-check
/** One consumer group: its members, how far it is in each partition, and where it is to go on. */

import { mayWrite, path } from '../api.js';
import { Chart } from '../chart.js';
import { ago, count, plural, short, span } from '../format.js';
import { Unknown } from '../health.js';
import { html, useMemo, useState } from '../html.js';
import { readCount, readInstant, tryRead } from '../input.js';
import { useLive } from '../live.js';
import { Empty, Failure, Field, Pill } from '../parts.js';
import { Denied, usePermissions } from '../permissions.js';
import { go, href } from '../route.js';
import { Table } from '../table.js';
import { Guarded } from './guard.js';
import { HeldBack } from './held-back.js';

const TARGETS = {
    earliest: 'Earliest offset',
    latest: 'Latest offset',
    timestamp: 'First record at or after a time',
    shift: 'Shift by N records (negative to rewind)',
    offset: 'Specific offset',
};

/** The broker's verdicts on a consumer, the worst first: a label, a tone and an explanation.
 * @type {Record<string, [string, string, string]>} */
const PROGRESS = {
    stuck: ['stuck', 'bad', 'Records are waiting, and a member’s offset has not moved. Look for a hung consumer or a record that keeps failing.'],
    no_member: ['no member', 'warn', 'Records are waiting in a partition that no member reads.'],
    falling_behind: ['too slow', 'warn', 'The group is consuming, but its lag has not shrunk in the last minute.'],
    unknown: ['not known', 'faint', 'The coordinator has not watched the group for long enough, or a partition has no leader.'],
    catching_up: ['catching up', 'good', 'The group is behind, and its lag is shrinking.'],
    keeping_up: ['keeping up', 'good', 'The group reads records within seconds of their arrival.'],
    caught_up: ['caught up', 'good', 'The group has read every record.'],
};

/** @param {string | undefined} progress */
const verdictOf = (progress) => PROGRESS[progress ?? ''] ?? PROGRESS.unknown;

/** @param {{ progress?: string }} props */
const Progress = ({ progress }) => html`<${Pill} tone=${verdictOf(progress)[1]}>${verdictOf(progress)[0]}</${Pill}>`;

/** Why the group lags. The facts are those of the partition that has waited longest among those with the group's verdict.
 * @param {{ group: any }} props */
function Diagnosis({ group }) {
    const rows = group.offsets.filter((/** @type {any} */ it) => it.progress === group.progress && it.lag > 0);
    const [worst] = rows.sort((/** @type {any} */ a, /** @type {any} */ b) => b.lag_seconds - a.lag_seconds);
    const when = (/** @type {number | null} */ ms, /** @type {string} */ otherwise) => (ms ? ago(ms) : otherwise);
    const facts = () => html`<dl class="pairs">
        <dt>Partition</dt><dd>${worst.topic}/${worst.partition}${rows.length > 1 && ` and ${count(rows.length - 1)} more`}</dd>
        <dt>Oldest unread record</dt><dd>${typeof worst.lag_seconds !== 'number' ? html`<${Unknown} />` : `${span(worst.lag_seconds)} old`}</dd>
        ${worst.member_id !== null && html`<dt>Last poll</dt><dd>${when(worst.polled_at_ms, 'not seen; brokers see only the polls of HTTP members with server delivery')}</dd>`}
        <dt>Last commit</dt><dd>${when(worst.committed_at_ms, 'never')}</dd>
        ${worst.stalled_since_ms && html`<dt>At the same offset for</dt><dd>at least ${span(Math.max(0, Date.now() - worst.stalled_since_ms) / 1000)}</dd>`}</dl>`;
    return html`<section class="card" aria-label="Progress"><div class="head"><h2>Progress</h2><${Progress} progress=${group.progress} /></div>
        <p>${verdictOf(group.progress)[2]}</p>${worst && facts()}</section>`;
}

/** @param {import('./guard.js').Preview} preview */
function newOffsets({ offsets, held_back: heldBack }) {
    const rows = offsets.map(
        (/** @type {any} */ row) =>
            html`<tr><td><div class="cell">${row.topic}/${row.partition}</div></td><td class="number">${row.from === null ? 'none' : count(row.from)}</td><td class="number">${count(row.to)}</td></tr>`,
    );
    return html`<${HeldBack} partitions=${heldBack} />
        <div class="table" tabindex="0" role="region" aria-label="What changes" style=${{ maxHeight: '260px' }}><table><thead><tr><th scope="col">Partition</th>
            <th scope="col" class="number">Current offset</th><th scope="col" class="number">New offset</th></tr></thead><tbody>${rows}</tbody></table></div>`;
}

function Reset({ name, offsets, close, changed }) {
    const [kind, setKind] = useState('earliest');
    const [value, setValue] = useState('');
    const [place, setPlace] = useState('');
    const places = Object.fromEntries(
        offsets.map((/** @type {any} */ it) => [`${it.topic}/${it.partition}`, `${it.topic}, partition ${it.partition}`]),
    );
    const topics = Object.fromEntries(offsets.map((/** @type {any} */ it) => [it.topic, `${it.topic}, all partitions`]));
    const isNumber = kind === 'offset' || kind === 'shift';
    const needs = isNumber || kind === 'timestamp';
    // A time such as `2 h ago` is read once, so that the preview stays the same.
    const read = useMemo(() => tryRead((text) => (isNumber ? readCount(text) : readInstant(text)), value), [kind, value]);
    const to = needs ? { [kind]: read.value } : kind;
    const [topic, partition] = place.split('/');
    const where = partition === undefined ? { topics: [topic] } : { partitions: [{ topic, partition: Number(partition) }] };
    return html`<${Guarded} title="Reset offsets" action="Reset" name=${name} method="POST" url=${`v1/groups/${path(name)}/reset`}
        body=${place === '' ? { to } : { to, ...where }} disabled=${offsets.length === 0 || (needs && read.error !== null)} isEager details=${newOffsets}
        pinned=${(/** @type {import('./guard.js').Preview} */ preview) => ({ to: { previewed: preview.offsets } })} done=${changed} close=${close}>
        <${Field} label="Reset to" value=${kind} set=${setKind} options=${TARGETS} />
        ${needs && html`<${Field} label=${kind === 'timestamp' ? 'Time' : 'Number'} value=${value} set=${setValue} placeholder=${kind === 'timestamp' ? '2027-01-31 08:00, or 2 h ago' : '0'} />`}
        ${needs && value !== '' && read.error && html`<p class="bad">${read.error.message}</p>`}
        <${Field} label="Partitions" value=${place} set=${setPlace} options=${{ '': 'All that the group has consumed', ...topics, ...places }} />
    </${Guarded}>`;
}

/** How far the group is behind, and was in the last ten minutes.
 * @param {{ group: any, isStale: boolean }} props */
function History({ group, isStale }) {
    const { data } = useLive(`v1/groups/${path(group.group)}/lag/history`, 10_000);
    const samples = data?.samples ?? [];
    const isUnknown = isStale || group.offsets.some((/** @type {any} */ it) => it.lag === null);
    const points = samples.map((/** @type {any} */ sample) => ({ at: sample.at_ms, value: sample.lag_records }));
    points.push({ at: Math.max(Date.now(), points.at(-1)?.at ?? 0), value: isUnknown ? null : group.lag });
    return html`<section class="card"><h2 class="label">Records behind</h2><div class="large">${isUnknown ? html`<${Unknown} />` : count(group.lag)}</div>
        <${Chart} points=${points} format=${short} label="Consumer lag in records" /></section>`;
}

/** Formats partitions by topic: `orders: 0, 1; payments: 2`.
 * @param {{ topic: string, partition: number }[]} partitions */
function assignment(partitions) {
    const topics = [...new Set(partitions.map((it) => it.topic))];
    const numbers = (/** @type {string} */ topic) => partitions.filter((it) => it.topic === topic).map((it) => it.partition);
    return topics.map((topic) => `${topic}: ${numbers(topic).join(', ')}`).join('; ') || 'none';
}

function Members({ group }) {
    const listed = useLive(group.members.length > 0 ? `v1/groups/${path(group.group)}/members` : null, 3000);
    if (group.members.length === 0)
        return html`<section class="card"><h2>Members</h2><p class="faint">This group has no active members.</p></section>`;
    const hosts = new Map((listed.data?.members ?? []).map((/** @type {any} */ member) => [member.member_id, member.host]));
    const hasStatic = group.members.some((/** @type {any} */ member) => member.instance_id !== null);
    const rows = group.members.map(
        (/** @type {any} */ member) => html`<tr key=${member.member_id}><td><div class="cell"><bdi class="mono">${member.member_id}</bdi></div></td>
            <td><div class="cell"><bdi>${member.client_id || '–'}</bdi></div></td><td>${hosts.get(member.member_id) ?? '–'}</td>
            ${hasStatic && html`<td><div class="cell"><bdi>${member.instance_id ?? '–'}</bdi></div></td>`}<td class="wide">${assignment(member.assigned)}
                ${assignment(member.target) !== assignment(member.assigned) && html` <span class="faint">(rebalancing to ${assignment(member.target)})</span>`}</td></tr>`,
    );
    return html`<section class="card"><h2>Members</h2><div class="table members" tabindex="0" role="region" aria-label="Members"><table>
        <thead><tr><th scope="col">Member id</th><th scope="col">Client id</th><th scope="col">Host</th>
            ${hasStatic && html`<th scope="col">Instance id</th>`}<th scope="col">Assigned partitions</th></tr></thead>
        <tbody>${rows}</tbody></table></div></section>`;
}

export default function Group({ name }) {
    const may = usePermissions({ group: name });
    const group = useLive(may.group('describe') ? `v1/groups/${path(name)}` : null, 3000);
    const [shown, show] = useState(/** @type {'reset' | 'delete' | null} */ (null));
    const close = () => show(null);
    const { data } = group;
    const columns = [
        { name: 'Topic', of: (it) => html`<a href=${href(['topics', it.topic])}>${it.topic}</a>`, sort: (it) => it.topic },
        { name: 'Partition', number: true, of: (it) => it.partition, sort: (it) => it.partition },
        { name: 'Next offset', number: true, kind: 'optional', of: (it) => (it.committed === null ? 'none' : count(it.committed)), sort: (it) => it.committed },
        { name: 'End offset', number: true, kind: 'optional', of: (it) => count(it.log_end), sort: (it) => it.log_end },
        { name: 'Records behind', number: true, of: (it) => (it.lag === null ? html`<${Unknown} />` : count(it.lag)), sort: (it) => it.lag },
        { name: 'Oldest unread', number: true, kind: 'optional', of: (it) => (it.lag > 0 && it.lag_seconds ? span(it.lag_seconds) : '–'), sort: (it) => it.lag_seconds ?? null },
        { name: 'Progress', of: (it) => html`<${Progress} progress=${it.progress} />`, sort: (it) => Object.keys(PROGRESS).indexOf(it.progress) },
        {
            name: 'Committed',
            of: (it) => (it.committed_at_ms === null ? 'never' : ago(it.committed_at_ms)),
            sort: (it) => it.committed_at_ms,
        },
        {
            name: 'Member',
            of: (it) => (it.member_id === null ? html`<span class="faint">unassigned</span>` : html`<bdi class="mono">${it.member_id}</bdi>`),
            sort: (it) => it.member_id,
        },
    ];
    if (may.isLoaded && !may.group('describe')) return html`<h1>${name}</h1><${Denied} needs="Describe on this group" />`;
    const isBusy = data?.members.length > 0;
    return html`
        <div class="head"><a href="#/groups">Consumer groups</a><span aria-hidden="true">/</span><h1>${name}</h1>
            ${data && html`<${Pill}>${data.state}</${Pill}><${Pill}>${plural(data.members.length, 'member')}</${Pill}>`}
            ${
                mayWrite &&
                data &&
                html`<div class="end">
                ${may.group('read') && html`<button disabled=${isBusy} title=${isBusy ? 'Stop its members first' : ''} onClick=${() => show('reset')}>Reset …</button>`}
                ${may.group('delete') && html`<button class="danger" disabled=${isBusy} title=${isBusy ? 'Stop its members first' : ''} onClick=${() => show('delete')}>Delete</button>`}</div>`
            }</div>
        ${
            data === null
                ? html`<${Empty} live=${group} />`
                : html`
            <${Failure} error=${group.error} /><${HeldBack} partitions=${data.held_back} />
            ${data.offsets.length > 0 && !group.error && html`<${Diagnosis} group=${data} />`}
            <${History} group=${data} isStale=${group.error !== null} /><${Members} group=${data} />
            ${
                data.offsets.length === 0
                    ? html`<${Empty}>This group has no committed offsets yet.</${Empty}>`
                    : html`<div class="offsets"><${Table} label="Offsets" columns=${columns} rows=${data.offsets} keyOf=${(it) => `${it.topic}/${it.partition}`} /></div>`
            }`
        }
        ${shown === 'reset' && html`<${Reset} name=${name} offsets=${data.offsets} close=${close} changed=${group.reload} />`}
        ${
            shown === 'delete' &&
            html`<${Guarded} title="Delete this group?" action="Delete" name=${name} method="DELETE" url=${`v1/groups/${path(name)}`}
            isEager done=${() => go('#/groups')} close=${close}>
            <p>The group's committed offsets will be deleted. A new member will start at the position given by its offset reset policy.</p></${Guarded}>`
        }`;
}
