// @ts-check
/** All topics with their health, sizes and rates, from three requests however many there are. */

import { byTopic } from '../activity.js';
import { call, mayWrite, path } from '../api.js';
import { count, short, size } from '../format.js';
import { lacksQuorum, severityRank, TopicHealthLabel, Unknown } from '../health.js';
import { html, useState } from '../html.js';
import { readDuration } from '../input.js';
import { useLive, usePrevious } from '../live.js';
import { Action, Empty, Failure, Field, Filter } from '../parts.js';
import { change, go, href } from '../route.js';
import { Table } from '../table.js';
import Topic from './topic.js';

/** @typedef {import('../activity.js').TopicHere} TopicHere */

/** What grew in a second between two answers; `null` until there are two.
 * @param {any} now @param {any} before @param {number} seconds between them @returns {Map<string, { records: number, bytes: number, out: number }>} */
function growth(now, before, seconds) {
    const rates = new Map();
    if (!now || !before) return rates;
    // Each broker is compared with itself, so that one that stops or returns does not change the sum.
    for (const node of now.nodes) {
        const earlier = before.nodes.find((/** @type {any} */ it) => it.node === node.node);
        const old = new Map((earlier?.topics ?? []).map((/** @type {TopicHere} */ topic) => [topic.topic, topic]));
        for (const topic of node.topics) {
            const last = /** @type {TopicHere | undefined} */ (old.get(topic.topic));
            const per = (/** @type {keyof TopicHere} */ field) =>
                Math.max(0, Number(topic[field]) - Number(last?.[field] ?? topic[field])) / seconds;
            const { records, bytes, out } = rates.get(topic.topic) ?? { records: 0, bytes: 0, out: 0 };
            rates.set(topic.topic, {
                records: records + per('produced_records'),
                bytes: bytes + per('produced_bytes'),
                out: out + per('fetched_bytes'),
            });
        }
    }
    return rates;
}

function NewTopic({ cluster, close, made }) {
    const [typedName, setName] = useState('');
    const name = typedName.trim();
    const [partitions, setPartitions] = useState('6');
    const [replicas, setReplicas] = useState('default');
    const defaultReplicas = cluster?.brokers.length >= 3 ? 'Default (3)' : 'Default (1, later 3)';
    const [retention, setRetention] = useState('');
    const [compacts, setCompacts] = useState(false);
    const run = async () => {
        if (!/^[\w.-]+$/.test(name) || /^\.+$/.test(name))
            throw new Error('A topic name may contain only letters, digits, _, - and dots, and must not consist only of dots.');
        /** @type {Record<string, string>} */
        const config = {};
        const hasRetention = retention.trim() !== '';
        // A retention applies only if the policy includes `delete`.
        if (compacts) config['cleanup.policy'] = hasRetention ? 'compact,delete' : 'compact';
        if (hasRetention) config['retention.ms'] = String(readDuration(retention));
        // Only a factor that the request omits grows with the cluster.
        const factor = replicas === 'default' ? undefined : Number(replicas);
        await call('PUT', `v1/topics/${path(name)}`, {
            body: { partitions: Number(partitions), replication_factor: factor, config },
        });
        made();
        go(href(['topics', name]));
    };
    return html`<${Action} title="New topic" action="Create" run=${run} close=${close} disabled=${name === ''}>
        <${Field} label="Name" value=${typedName} set=${setName} autofocus autocomplete="off" />
        <div class="row">
            <${Field} label="Partitions" type="number" min="1" max="4000" value=${partitions} set=${setPartitions} />
            <${Field} label="Replication factor" value=${replicas} set=${setReplicas} options=${{ 1: '1', 3: '3', 5: '5', default: defaultReplicas }} />
            <${Field} label="Retention" placeholder="default, or 7 days" autocomplete="off" value=${retention} set=${setRetention} />
        </div>
        <label class="check"><input type="checkbox" checked=${compacts} onChange=${() => setCompacts(!compacts)} />Keep the last record of each key (compaction)</label>
        ${compacts && html`<p class="faint">${retention.trim() === '' ? 'Without a retention, that record is kept forever.' : 'The retention deletes that record too, once it is old enough.'}</p>`}
    </${Action}>`;
}

function Topics({ route, cluster, may }) {
    const topics = useLive('v1/topics', 10_000);
    const activity = useLive(may.cluster('describe') ? 'v1/activity' : null, 5000, 1000);
    const health = useLive('v1/cluster/health/topics', 5000);
    const [before, since] = [usePrevious(activity.data), usePrevious(activity.at)];
    const [isNew, setNew] = useState(false);
    const filter = route.query.get('filter') ?? '';
    const [here, rates] = [
        activity.data ? byTopic(activity.data) : new Map(),
        growth(activity.data, before, (activity.at - (since ?? 0)) / 1000),
    ];
    /** @type {Map<string, import('../health.js').TopicHealth>} */
    const unhealthy = new Map((health.data?.topics ?? []).map((/** @type {any} */ it) => [it.topic, it]));
    const isOnlyUnhealthy = route.query.get('health') === 'unhealthy';
    const rows = (topics.data?.topics ?? []).filter(
        (/** @type {any} */ topic) =>
            topic.name.toLowerCase().includes(filter.trim().toLowerCase()) && (!isOnlyUnhealthy || unhealthy.has(topic.name)),
    );
    const healthOf = (/** @type {any} */ topic) => {
        if (health.error) return html`<${Unknown} />`;
        return health.data ? html`<${TopicHealthLabel} health=${unhealthy.get(topic.name)} />` : '–';
    };
    const rate = (/** @type {'records' | 'bytes' | 'out'} */ field) => (/** @type {any} */ topic) =>
        rates.get(topic.name)?.[field] ?? null;
    const shown =
        (/** @type {(topic: any) => number | null} */ of, /** @type {(value: number) => string} */ write) =>
        (/** @type {any} */ topic) =>
            lacksQuorum(cluster) ? html`<${Unknown} />` : (of(topic) === null ? '–' : `${write(Number(of(topic)))}/s`);
    const bytes = (/** @type {any} */ topic) => here.get(topic.name)?.log_bytes ?? null;
    // The replicas on a broker that does not respond are missing from the sum.
    const atLeast = activity.data?.nodes.length < cluster?.brokers.length ? '≥ ' : '';
    const onDisk = (/** @type {any} */ topic) => (bytes(topic) === null ? '–' : `${atLeast}${size(bytes(topic))}`);
    const activityColumns = [
        { name: 'On disk, all replicas', number: true, of: onDisk, sort: bytes },
        { name: 'Records in', number: true, of: shown(rate('records'), short), sort: rate('records') },
        { name: 'Bytes in', number: true, of: shown(rate('bytes'), size), sort: rate('bytes') },
        { name: 'Bytes out', number: true, of: shown(rate('out'), size), sort: rate('out') },
    ];
    let emptyText = may.cluster('describe') ? 'There are no topics yet.' : 'There are no topics that you have permission to see.';
    if (filter !== '') emptyText = `No topic has ${filter} in its name.`;
    if (isOnlyUnhealthy) emptyText = 'No matching topic is unhealthy.';
    const columns = [
        {
            name: 'Topic',
            of: (topic) => html`<a href=${href(['topics', topic.name])}>${topic.name}</a>`,
            sort: (topic) => topic.name,
        },
        { name: 'Health', of: healthOf, sort: (topic) => severityRank(unhealthy.get(topic.name)) },
        { name: 'Partitions', number: true, of: (topic) => count(topic.partitions), sort: (topic) => topic.partitions },
        { name: 'Replicas', number: true, of: (topic) => topic.replication_factor, sort: (topic) => topic.replication_factor },
        ...(may.cluster('describe') ? activityColumns : []),
    ];
    return html`
        <div class="head"><h1>Topics</h1><span class="faint">${topics.data && count(rows.length)}</span>
            <div class="end">
                ${
                    (unhealthy.size > 0 || isOnlyUnhealthy) &&
                    html`<label class="check"><input type="checkbox" checked=${isOnlyUnhealthy}
                    onChange=${() => change({ health: isOnlyUnhealthy ? null : 'unhealthy' })} />Only unhealthy (${count(unhealthy.size)})</label>`
                }
                <${Filter} label="Filter topics" value=${filter} set=${(value) => change({ filter: value })} />
                ${mayWrite && may.anyTopic('create') && html`<button class="main" onClick=${() => setNew(true)}>New topic</button>`}</div></div>
        ${topics.data && html`<${Failure} error=${topics.error} />`}
        ${
            rows.length === 0
                ? html`<${Empty} live=${topics}>${emptyText}</${Empty}>`
                : html`<${Table} label="Topics" columns=${columns} rows=${rows} keyOf=${(topic) => topic.id} />`
        }
        ${isNew && html`<${NewTopic} cluster=${cluster} close=${() => setNew(false)} made=${topics.reload} />`}`;
}

export default function Page({ route, cluster, may }) {
    const name = route.parts[1];
    return name === undefined
        ? html`<${Topics} route=${route} cluster=${cluster} may=${may} />`
        : html`<${Topic} key=${name} name=${name} route=${route} cluster=${cluster} />`;
}
