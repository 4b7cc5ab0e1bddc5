// @ts-check
/** One consumer group: its members, how far it is in each partition, and where it is to go on. */

import { call, mayWrite, path } from '../api.js';
import { ago, count, plural, short, span } from '../format.js';
import { html, useEffect, useState } from '../html.js';
import { useLive } from '../live.js';
import { Action, Chart, Empty, Failure, Field, Pill } from '../parts.js';
import { go, href } from '../route.js';
import { Table } from '../table.js';

const TARGETS = {
    earliest: 'Earliest offset',
    latest: 'Latest offset',
    timestamp: 'First record at or after a time',
    shift: 'Shift by N records (negative to rewind)',
    offset: 'Specific offset',
};

function Reset({ name, offsets, close, changed }) {
    const [kind, setKind] = useState('earliest');
    const [value, setValue] = useState('');
    const [place, setPlace] = useState('');
    const [preview, setPreview] = useState(/** @type {{ rows: any[], error: Error | null }} */ ({ rows: [], error: null }));
    const places = Object.fromEntries(
        offsets.map((/** @type {any} */ it) => [`${it.topic}/${it.partition}`, `${it.topic}, partition ${it.partition}`]),
    );
    const topics = Object.fromEntries(offsets.map((/** @type {any} */ it) => [it.topic, `${it.topic}, all partitions`]));
    const isNumber = kind === 'offset' || kind === 'shift';
    const needs = isNumber || kind === 'timestamp';
    const ask = (/** @type {boolean} */ isTrial) => {
        const to = needs ? { [kind]: isNumber ? Number(value) : value } : kind;
        const at = place.lastIndexOf('/');
        const where =
            place === ''
                ? {}
                : at < 0
                  ? { topics: [place] }
                  : { partitions: [{ topic: place.slice(0, at), partition: Number(place.slice(at + 1)) }] };
        return call('POST', `v1/groups/${path(name)}/reset`, { body: { to, dry_run: isTrial, ...where } });
    };
    useEffect(() => {
        if (needs && value === '') return setPreview({ rows: [], error: null });
        let isLast = true;
        ask(true).then(
            (answer) => isLast && setPreview({ rows: answer.offsets, error: null }),
            (error) => isLast && setPreview({ rows: [], error }),
        );
        return () => {
            isLast = false;
        };
    }, [kind, value, place]);
    const run = async () => {
        await ask(false);
        changed();
    };
    const rows = preview.rows.map(
        (/** @type {any} */ row) =>
            html`<tr><td>${row.topic}/${row.partition}</td><td class="number">${row.from === null ? 'none' : count(row.from)}</td><td class="number">${count(row.to)}</td></tr>`,
    );
    return html`<${Action} title="Reset offsets" action="Reset" run=${run} close=${close} disabled=${preview.rows.length === 0}>
        <${Field} label="Reset to" value=${kind} set=${setKind} options=${TARGETS} />
        ${needs && html`<${Field} label=${kind === 'timestamp' ? 'Time (RFC 3339)' : 'Number'} value=${value} set=${setValue} placeholder=${kind === 'timestamp' ? new Date().toISOString() : '0'} />`}
        <${Field} label="Partitions" value=${place} set=${setPlace} options=${{ '': 'All that the group has consumed', ...topics, ...places }} />
        <${Failure} error=${preview.error} />
        ${
            rows.length > 0 &&
            html`<div class="table" tabindex="0" role="region" aria-label="What changes" style=${{ maxHeight: '260px' }}><table><thead><tr><th scope="col">Partition</th>
            <th scope="col" class="number">Next offset now</th><th scope="col" class="number">Then</th></tr></thead><tbody>${rows}</tbody></table></div>`
        }
    </${Action}>`;
}

/** How far the group is behind, and was in the last ten minutes.
 * @param {{ group: any }} props */
function History({ group }) {
    const { data } = useLive(`v1/groups/${path(group.group)}/lag/history`, 10_000);
    const samples = data?.samples ?? [];
    const values = [...samples.map((/** @type {any} */ sample) => sample.lag_records), group.lag];
    return html`<section class="card"><h2 class="label">Records behind</h2><div class="large">${count(group.lag)}</div>
        ${group.lag > 0 && samples.length > 0 && html`<p class="faint">The oldest unconsumed record has waited ${span(samples.at(-1).lag_seconds)}.</p>`}
        <${Chart} values=${values} label=${`Consumer lag in the last ten minutes: now ${short(group.lag)} records, peak ${short(Math.max(...values))}`} /></section>`;
}

function Members({ group }) {
    if (group.members.length === 0)
        return html`<section class="card"><h2>Members</h2><p class="faint">This group has no active members.</p></section>`;
    const rows = group.members.map((/** @type {any} */ member) => {
        const places = member.assigned.map((/** @type {any} */ at) => `${at.topic}/${at.partition}`);
        return html`<tr key=${member.member_id}><td><bdi>${member.client_id || member.member_id}</bdi></td><td>${member.instance_id ?? ''}</td>
            <td class="number">${places.length}</td><td class="value" title=${places.join(', ')}>${places.join(', ')}</td></tr>`;
    });
    return html`<section class="card"><h2>Members</h2><div class="table" tabindex="0" role="region" aria-label="Members"><table>
        <thead><tr><th scope="col">Client</th><th scope="col">Static id</th><th scope="col" class="number">Partitions</th><th scope="col">Which</th></tr></thead>
        <tbody>${rows}</tbody></table></div></section>`;
}

export default function Group({ name }) {
    const group = useLive(`v1/groups/${path(name)}`, 3000);
    const [shown, show] = useState(/** @type {'reset' | 'delete' | null} */ (null));
    const close = () => show(null);
    const { data } = group;
    const remove = async () => {
        await call('DELETE', `v1/groups/${path(name)}`);
        go('#/groups');
    };
    const reader = (/** @type {any} */ it) =>
        data.members.find((/** @type {any} */ member) => member.member_id === it.member_id)?.client_id || it.member_id;
    const columns = [
        { name: 'Topic', of: (it) => html`<a href=${href(['topics', it.topic])}>${it.topic}</a>`, sort: (it) => it.topic },
        { name: 'Partition', number: true, of: (it) => it.partition, sort: (it) => it.partition },
        { name: 'Next offset', number: true, of: (it) => count(it.committed), sort: (it) => it.committed },
        { name: 'End', number: true, of: (it) => count(it.log_end), sort: (it) => it.log_end },
        { name: 'Records behind', number: true, of: (it) => count(it.lag), sort: (it) => it.lag },
        {
            name: 'Committed',
            of: (it) => (it.committed_at_ms === null ? 'never' : ago(it.committed_at_ms)),
            sort: (it) => it.committed_at_ms,
        },
        {
            name: 'Read by',
            of: (it) => (it.member_id === null ? html`<span class="faint">unassigned</span>` : reader(it)),
            sort: (it) => it.member_id,
        },
    ];
    const isBusy = data?.members.length > 0;
    return html`
        <div class="head"><a href="#/groups">Consumer groups</a><span aria-hidden="true">/</span><h1>${name}</h1>
            ${data && html`<${Pill}>${data.state}</${Pill}><${Pill}>${plural(data.members.length, 'member')}</${Pill}>`}
            ${
                mayWrite &&
                data &&
                html`<div class="end">
                <button disabled=${isBusy} title=${isBusy ? 'Stop its members first' : ''} onClick=${() => show('reset')}>Reset …</button>
                <button class="danger" disabled=${isBusy} title=${isBusy ? 'Stop its members first' : ''} onClick=${() => show('delete')}>Delete</button></div>`
            }</div>
        ${
            data === null
                ? html`<${Empty} live=${group} />`
                : html`
            <${Failure} error=${group.error} />
            <div class="halves"><${History} group=${data} /><${Members} group=${data} /></div>
            ${
                data.offsets.length === 0
                    ? html`<${Empty}>This group has no committed offsets yet.</${Empty}>`
                    : html`<${Table} label="Offsets" columns=${columns} rows=${data.offsets} keyOf=${(it) => `${it.topic}/${it.partition}`} />`
            }`
        }
        ${shown === 'reset' && html`<${Reset} name=${name} offsets=${data.offsets} close=${close} changed=${group.reload} />`}
        ${
            shown === 'delete' &&
            html`<${Action} title="Delete this group?" action="Delete" danger name=${name} run=${remove} close=${close}>
            <p>The group's committed offsets will be deleted. A new member will start at the position given by its offset reset policy.</p></${Action}>`
        }`;
}
