// @ts-check
/** One topic: its records, its partitions, who reads it, and its settings. */

import { mayWrite, path } from '../api.js';
import { count, plural, size, span } from '../format.js';
import { lacksQuorum, TopicHealthLabel } from '../health.js';
import { html, useState } from '../html.js';
import { useLive } from '../live.js';
import { Empty, Failure, Pill, Tabs } from '../parts.js';
import { Denied, usePermissions } from '../permissions.js';
import { readersOf, useQueues } from '../queues.js';
import { go, href } from '../route.js';
import { useHasSubject } from '../subjects.js';
import { Table } from '../table.js';
import { Guarded } from './guard.js';
import Keys from './keys.js';
import { Produce } from './produce.js';
import Records from './records.js';
import Settings from './settings.js';
import { QueuesUnknown, QueueTable } from './topic-queues.js';
import { Retention } from './topic-retention.js';
import { TierLabel, Tiering, useTiering } from './topic-tiering.js';

const TABS = { records: 'Records', keys: 'Keys', partitions: 'Partitions', consumers: 'Consumers', settings: 'Settings' };

/** How a partition is: '' if well.
 * @param {any} partition */
function tone(partition) {
    if (partition.leader === null) return 'bad';
    return partition.in_sync.length < partition.replicas.length ? 'warn' : '';
}

/** @param {any} topic @param {import('../health.js').Blocked[]} blocked @returns {import('../health.js').TopicHealth} */
function healthOf(topic, blocked) {
    const numbers = (/** @type {string} */ wanted) =>
        topic.partitions.filter((/** @type {any} */ it) => tone(it) === wanted).map((/** @type {any} */ it) => it.partition);
    return { topic: topic.name, leaderless: numbers('bad'), without_quorum: [], under_replicated: numbers('warn'), blocked };
}

/** The partitions that an old open transaction blocks.
 * @param {{ blocked: import('../health.js').Blocked[] }} props */
function BlockedPartitions({ blocked }) {
    const transaction = (/** @type {string | null} */ id) =>
        id === null ? html`<span class="none">no permission</span>` : html`<a href=${href(['transactions', id])}><bdi>${id}</bdi></a>`;
    const columns = [
        { name: 'Partition', number: true, of: (it) => it.partition, sort: (it) => it.partition },
        { name: 'Transactional id', of: (it) => transaction(it.transactional_id), sort: (it) => it.transactional_id },
        { name: 'Open for', number: true, of: (it) => span(it.age_ms / 1000), sort: (it) => it.age_ms },
    ];
    return html`<section class="card"><h2>Blocked by an open transaction</h2>
        <p>Consumers of committed records cannot read past the transaction’s first record until it ends.</p>
        <${Table} label="Blocked partitions" columns=${columns} rows=${blocked} keyOf=${(it) => it.partition} /></section>`;
}

function Partitions({ topic, counts, mayRead }) {
    const link = (/** @type {any} */ it) => (mayRead ? href(['topics', topic.name, 'records'], { partition: it.partition }) : undefined);
    const records = (/** @type {any} */ it) => counts?.[it.partition]?.records ?? null;
    const replicas = (/** @type {any} */ it) =>
        it.replicas.map((/** @type {number} */ id) => {
            const isIn = it.in_sync.includes(id);
            return html`<span class=${isIn ? '' : 'warn'} title=${isIn ? 'in sync' : 'not in sync'}>${id}${isIn ? '' : '!'} </span>`;
        });
    const columns = [
        {
            name: 'Partition',
            number: true,
            of: (it) => (mayRead ? html`<a href=${link(it)}>${it.partition}</a>` : it.partition),
            sort: (it) => it.partition,
        },
        { name: 'Leader', number: true, of: (it) => it.leader ?? html`<span class="bad">none</span>`, sort: (it) => it.leader },
        { name: 'Replicas (preferred leader first)', of: replicas, sort: (it) => it.replicas.join(' ') },
        { name: 'First offset', number: true, of: (it) => count(it.log_start_offset), sort: (it) => it.log_start_offset },
        { name: 'Next offset', number: true, of: (it) => count(it.high_watermark), sort: (it) => it.high_watermark },
        { name: 'Records', number: true, of: (it) => count(records(it)), sort: records },
        { name: 'On the leader’s disk', number: true, of: (it) => size(it.size_bytes), sort: (it) => it.size_bytes },
    ];
    const words = { bad: 'no leader', warn: 'a replica is not in sync', '': 'healthy' };
    const cells = topic.partitions.map((/** @type {any} */ it) => {
        const is = /** @type {'' | 'warn' | 'bad'} */ (tone(it));
        return html`<a class=${is} href=${link(it)}
            title=${`Partition ${it.partition}: ${words[is]}`} ><span class="unseen">Partition ${it.partition}, ${words[is]}, leader </span>${it.leader ?? '!'}</a>`;
    });
    return html`<section class="card"><h2>Partition leaders</h2><div class="map">${cells}</div></section>
        <${Table} label="Partitions" columns=${columns} rows=${topic.partitions} keyOf=${(it) => it.partition} />`;
}

function Consumers({ name, cluster, mayListGroups }) {
    const activity = useLive(mayListGroups ? 'v1/activity' : null, 5000);
    const { queues, isLoading, error } = useQueues();
    const readers = readersOf(queues, name);
    const rows = (activity.data?.nodes ?? [])
        .flatMap((/** @type {any} */ node) => node.groups)
        .filter((/** @type {any} */ lag) => lag.topic === name);
    const columns = [
        { name: 'Group', of: (lag) => html`<a href=${href(['groups', lag.group])}>${lag.group}</a>`, sort: (lag) => lag.group },
        { name: 'Members', number: true, of: (lag) => lag.members, sort: (lag) => lag.members },
        { name: 'Records behind', number: true, of: (lag) => count(lag.lag_records), sort: (lag) => lag.lag_records },
        { name: 'Time behind', number: true, of: (lag) => span(lag.lag_seconds), sort: (lag) => lag.lag_seconds },
    ];
    let groups = html`<${Table} label="Consumer groups" columns=${columns} rows=${rows} keyOf=${(lag) => lag.group} first=${[2, true]} />`;
    if (rows.length === 0) groups = html`<${Empty} live=${activity}>No consumer group has read this topic.</${Empty}>`;
    if (lacksQuorum(cluster)) groups = html`<${Empty}>Consumer lag is unknown while the cluster has no quorum.</${Empty}>`;
    if (!mayListGroups) groups = html`<${Empty}>Listing the groups of a topic requires Describe on the cluster.</${Empty}>`;
    const none = !error && html`<${Empty}>${isLoading ? 'Loading …' : 'No queue reads this topic.'}</${Empty}>`;
    return html`<h2>Consumer groups</h2>${groups}
        <h2>Queues</h2><${QueuesUnknown} error=${error} />${readers.length > 0 ? html`<${QueueTable} readers=${readers} />` : none}`;
}

/** Links to a subject if it exists.
 * @param {{ subject: string, label: string }} props */
function SchemaLink({ subject, label }) {
    return useHasSubject(subject) && html`<a class="pill" href=${href(['schemas', subject])}>${label}</a>`;
}

export default function Topic({ name, route, cluster }) {
    const may = usePermissions({ topic: name });
    const topic = useLive(may.topic('describe') ? `v1/topics/${path(name)}` : null, 5000);
    const counts = useLive(may.topic('describe') ? `v1/topics/${path(name)}/counts` : null, 5000).data?.partitions;
    const unhealthy = useLive(may.topic('describe') ? 'v1/cluster/health/topics' : null, 5000);
    const blocked = unhealthy.data?.topics.find((/** @type {any} */ it) => it.topic === name)?.blocked ?? [];
    const tiering = useTiering(topic.data);
    const [shown, show] = useState(/** @type {'produce' | 'delete' | null} */ (null));
    const [round, setRound] = useState(0);
    const close = () => show(null);
    const onProduced = () => setRound(round + 1);
    // A user who may not list the topic's groups gets the Consumers tab if it has a queue to show.
    const { queues } = useQueues(may.topic('describe') && !may.cluster('describe'));
    const permitted = {
        records: may.topic('read'),
        keys: may.topic('read'),
        partitions: true,
        consumers: may.cluster('describe') || readersOf(queues, name).length > 0,
        settings: may.topic('describe-configs') || may.topic('alter'),
    };
    const tabs = Object.fromEntries(Object.entries(TABS).filter(([tab]) => permitted[tab]));
    const at = Object.hasOwn(tabs, route.parts[2] ?? '') ? route.parts[2] : Object.keys(tabs)[0];
    const records = counts?.reduce((/** @type {number} */ sum, /** @type {any} */ it) => sum + it.records, 0);
    if (!may.isLoaded) return html`<${Empty}>Loading …</${Empty}>`;
    if (!may.topic('describe')) return html`<h1>${name}</h1><${Denied} needs="Describe on this topic" />`;
    const isCounted = counts?.every((/** @type {any} */ it) => it.records !== null);
    return html`
        <div class="head"><a href="#/topics">Topics</a><span aria-hidden="true">/</span><h1>${name}</h1>
            ${
                topic.data &&
                html`${!topic.error && html`<${TopicHealthLabel} health=${healthOf(topic.data, blocked)} />`}<${Pill}>${plural(topic.data.partitions.length, 'partition')}</${Pill}>
                <${Pill}>${isCounted ? plural(records, 'record') : 'record count unknown'}</${Pill}><${TierLabel} name=${name} tiering=${tiering} />`
            }
            ${
                topic.data &&
                !lacksQuorum(cluster) &&
                html`<${SchemaLink} subject=${`${name}-key`} label="Key schema" /><${SchemaLink} subject=${`${name}-value`} label="Value schema" />`
            }
            ${
                mayWrite &&
                topic.data &&
                html`<div class="end">
                ${may.topic('write') && html`<button class="main" onClick=${() => show('produce')}>Produce</button>`}
                ${may.topic('delete') && html`<button class="danger" onClick=${() => show('delete')}>Delete</button>`}</div>`
            }</div>
        <${Tabs} at=${at} of=${['topics', name]} names=${tabs} label="Topic sections" />
        ${topic.data === null ? html`<${Empty} live=${topic} />` : html`<${Failure} error=${topic.error} />`}
        ${topic.data && at === 'records' && html`<${Records} key=${topic.data.id} topic=${topic.data} route=${route} round=${round} mayProduce=${mayWrite && may.anyTopic('write')} onProduced=${onProduced} />`}
        ${topic.data && at === 'keys' && html`<${Keys} key=${topic.data.id} topic=${topic.data} route=${route} round=${round} mayChange=${mayWrite && may.topic('write')} />`}
        ${at === 'partitions' && blocked.length > 0 && html`<${BlockedPartitions} blocked=${blocked} />`}
        ${topic.data && at === 'partitions' && html`<${Partitions} topic=${topic.data} counts=${counts} mayRead=${may.topic('read')} />`}
        ${at === 'partitions' && html`<${Tiering} tiering=${tiering} />`}
        ${topic.data && at === 'partitions' && html`<${Retention} name=${name} />`}
        ${topic.data && at === 'consumers' && html`<${Consumers} name=${name} cluster=${cluster} mayListGroups=${may.cluster('describe')} />`}
        ${topic.data && at === 'settings' && html`<${Settings} topic=${topic.data} may=${may} changed=${topic.reload} />`}
        ${shown === 'produce' && html`<${Produce} topic=${name} partitions=${topic.data.partitions.length} close=${close} onProduced=${onProduced} />`}
        ${
            shown === 'delete' &&
            html`<${Guarded} title="Delete this topic and all its records?" action="Delete" name=${name} method="DELETE" url=${`v1/topics/${path(name)}`}
            isEager done=${() => go('#/topics')} close=${close}><p>This cannot be undone.</p></${Guarded}>`
        }`;
}
