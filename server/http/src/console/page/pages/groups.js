// @ts-check
/** Consumer groups and how far each is behind. */

import { byGroup } from '../activity.js';
import { count, span } from '../format.js';
import { isLagIncomplete, lacksQuorum, unavailableTopics, Unknown } from '../health.js';
import { html } from '../html.js';
import { useLive } from '../live.js';
import { Empty, Failure, Filter } from '../parts.js';
import { change, href } from '../route.js';
import { Table } from '../table.js';
import Group from './group.js';

function Groups({ route, cluster, health, may }) {
    const groups = useLive('v1/groups', 5000);
    const activity = useLive(may.cluster('describe') ? 'v1/activity' : null, 5000);
    const filter = route.query.get('filter') ?? '';
    const lags = activity.data ? byGroup(activity.data) : new Map();
    const rows = (groups.data?.groups ?? []).filter((/** @type {any} */ it) =>
        it.group.toLowerCase().includes(filter.trim().toLowerCase()),
    );
    const lag = (/** @type {'records' | 'seconds'} */ field) => (/** @type {any} */ it) => lags.get(it.group)?.[field] ?? null;
    const seconds = (/** @type {any} */ it) => (lag('seconds')(it) === null ? '–' : span(lag('seconds')(it)));
    const isIncomplete = isLagIncomplete(cluster, health.data);
    const unavailable = unavailableTopics(health.data);
    const reported = (activity.data?.nodes ?? []).flatMap((/** @type {any} */ node) => node.groups);
    const affected = new Set(reported.filter((it) => unavailable.has(it.topic)).map((it) => it.group));
    const known = (/** @type {(group: any) => string} */ text) => (/** @type {any} */ it) => {
        if (!isIncomplete || (!lacksQuorum(cluster) && lags.has(it.group) && !affected.has(it.group))) return text(it);
        return lacksQuorum(cluster) || !lag('records')(it) ? html`<${Unknown} />` : `≥ ${text(it)}`;
    };
    const lagColumns = [
        { name: 'Records behind', number: true, of: known((it) => count(lag('records')(it))), sort: lag('records') },
        { name: 'Time behind', number: true, of: known(seconds), sort: lag('seconds') },
    ];
    const none = may.cluster('describe')
        ? 'There are no consumer groups yet. A group is created when its first member joins.'
        : 'There are no consumer groups that you have permission to see.';
    const columns = [
        { name: 'Group', of: (it) => html`<a href=${href(['groups', it.group])}>${it.group}</a>`, sort: (it) => it.group },
        { name: 'State', kind: 'optional', of: (it) => it.state, sort: (it) => it.state },
        { name: 'Members', number: true, of: (it) => it.members, sort: (it) => it.members },
        ...(may.cluster('describe') ? lagColumns : []),
        { name: 'Assignor', of: (it) => it.assignor, sort: (it) => it.assignor },
        { name: 'Coordinator', number: true, of: (it) => it.coordinator, sort: (it) => it.coordinator },
    ];
    return html`
        <div class="head"><h1>Consumer groups</h1><span class="faint">${groups.data && count(rows.length)}</span>
            <div class="end"><${Filter} label="Filter groups" value=${filter} set=${(value) => change({ filter: value })} /></div></div>
        ${isIncomplete && !lacksQuorum(cluster) && html`<p class="notice">The lag in unavailable partitions is unknown.</p>`}
        ${groups.data && html`<${Failure} error=${groups.error} />`}
        ${
            rows.length === 0
                ? html`<${Empty} live=${groups}>${filter === '' ? none : `No group has ${filter} in its name.`}</${Empty}>`
                : html`<${Table} label="Consumer groups" columns=${columns} rows=${rows} keyOf=${(it) => it.group} />`
        }
        <p class="faint">Share groups are listed as <a class="inline" href=${href(['queues'], { filter })}>queues</a>.</p>`;
}

export default function Page({ route, cluster, health, may }) {
    const name = route.parts[1];
    return name === undefined ? html`<${Groups} route=${route} cluster=${cluster} health=${health} may=${may} />` : html`<${Group} key=${name} name=${name} />`;
}
