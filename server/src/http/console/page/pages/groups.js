// @ts-check
/** Consumer groups and how far each is behind. */

import { byGroup } from '../activity.js';
import { count, span } from '../format.js';
import { html } from '../html.js';
import { useLive } from '../live.js';
import { Empty, Failure, Filter } from '../parts.js';
import { change, href } from '../route.js';
import { Table } from '../table.js';
import Group from './group.js';

function Groups({ route }) {
    const groups = useLive('v1/groups', 5000);
    const activity = useLive('v1/activity', 5000);
    const filter = route.query.get('filter') ?? '';
    const lags = activity.data ? byGroup(activity.data) : new Map();
    const rows = (groups.data?.groups ?? []).filter((/** @type {any} */ it) =>
        it.group.toLowerCase().includes(filter.toLowerCase()),
    );
    const lag = (/** @type {'records' | 'seconds'} */ field) => (/** @type {any} */ it) => lags.get(it.group)?.[field] ?? null;
    const seconds = (/** @type {any} */ it) => (lag('seconds')(it) === null ? '–' : span(lag('seconds')(it)));
    const columns = [
        { name: 'Group', of: (it) => html`<a href=${href(['groups', it.group])}>${it.group}</a>`, sort: (it) => it.group },
        { name: 'State', of: (it) => it.state, sort: (it) => it.state },
        { name: 'Members', number: true, of: (it) => it.members, sort: (it) => it.members },
        { name: 'Records behind', number: true, of: (it) => count(lag('records')(it)), sort: lag('records') },
        { name: 'Time behind', number: true, of: seconds, sort: lag('seconds') },
        { name: 'Assignment', of: (it) => it.assignor, sort: (it) => it.assignor },
        { name: 'Coordinator', number: true, of: (it) => it.coordinator, sort: (it) => it.coordinator },
    ];
    return html`
        <div class="head"><h1>Consumer groups</h1><span class="faint">${count(rows.length)}</span>
            <div class="end"><${Filter} label="Filter groups" value=${filter} set=${(value) => change({ filter: value })} /></div></div>
        ${groups.data && html`<${Failure} error=${groups.error} />`}
        ${
            rows.length === 0
                ? html`<${Empty} live=${groups}>${filter === '' ? 'There are no consumer groups yet. A group is created when its first member joins.' : `No group has ${filter} in its name.`}</${Empty}>`
                : html`<${Table} label="Consumer groups" columns=${columns} rows=${rows} keyOf=${(it) => it.group} />`
        }`;
}

export default function Page({ route }) {
    const name = route.parts[1];
    return name === undefined ? html`<${Groups} route=${route} />` : html`<${Group} key=${name} name=${name} />`;
}
