// @ts-check
/** The health of brokers and topics as labels, and the cluster's problems as sentences with links. */

import { sentence } from './events.js';
import { count, plural } from './format.js';
import { html } from './html.js';
import { Pill } from './parts.js';
import { href } from './route.js';

/** @typedef {{ partition: number, transactional_id: string | null, age_ms: number }} Blocked
 * @typedef {{ topic: string, leaderless: number[], without_quorum: number[], under_replicated: number[],
 *     blocked?: Blocked[] }} TopicHealth
 * @typedef {{ reasons: string[], warnings: string[], nodes_down: number[], leaderless: string[], without_quorum: string[],
 *     under_replicated: string[], broken: string[], lost: string[], differing?: DifferingReplicas[] }} HealthReport */
/** @typedef {{ first_offset: number | null, last_offset: number | null, sides: { brokers: number[], records: number }[] }} ReplicaDifference */
/** @typedef {{ log: string, differences: ReplicaDifference[], replacing: number[] }} DifferingReplicas */

/** The maximum number of topics or replicas that one problem names. */
const NAMED_MAX = 8;
/** The problems of a partition: the field of a health report that lists them, and the end of their reason. */
const PARTITION_PROBLEMS = /** @type {const} */ ([
    ['leaderless', 'without a leader'],
    ['without_quorum', 'without a quorum'],
    ['under_replicated', 'with replicas out of sync'],
]);

/** Returns whether the cluster is known to lack a metadata quorum. Totals over all brokers are then unknown.
 * @param {{ controller: number | null } | null} cluster */
export const lacksQuorum = (cluster) => cluster?.controller === null;

/** Returns whether some consumer lag cannot be measured, because a partition or a coordinator is unavailable.
 * @param {{ controller: number | null } | null} cluster @param {HealthReport | null} report */
export const isLagIncomplete = (cluster, report) =>
    lacksQuorum(cluster) || (report !== null && report.leaderless.length + report.without_quorum.length > 0);

/** Returns the topics that have a partition without a leader or without a quorum.
 * @param {HealthReport | null} report */
export const unavailableTopics = (report) => new Set([...(report?.leaderless ?? []), ...(report?.without_quorum ?? [])].map(topicOf));

/** Returns the topic of a partition such as `orders-3`, or undefined for a coordinator.
 * @param {string} name */
const topicOf = (name) => /^(\S+)-\d+$/.exec(name)?.[1];

export const Unknown = () => html`<span class="none">unknown</span>`;

/** @param {{ broker: { id: number, alive: boolean }, activity: { low_disks?: number[], full_disks?: number[] } | null }} props */
export function BrokerHealth({ broker, activity }) {
    if (!broker.alive) return html`<${Pill} tone="bad">unreachable</${Pill}>`;
    if (activity?.full_disks?.includes(broker.id)) return html`<${Pill} tone="bad">disk full</${Pill}>`;
    if (activity?.low_disks?.includes(broker.id)) return html`<${Pill} tone="warn">disk low</${Pill}>`;
    return html`<${Pill} tone="good">online</${Pill}>`;
}

/** Counts the partitions that have no leader. A leader without a quorum counts as none, as in a topic's description.
 * @param {TopicHealth} health */
const unavailable = (health) => health.leaderless.length + health.without_quorum.length;

/** Returns a number by which topics sort with the most severe problem first.
 * @param {TopicHealth | undefined} health */
export function severityRank(health) {
    if (health && unavailable(health) > 0) return 0;
    if (health?.blocked?.length) return 1;
    return health?.under_replicated.length ? 2 : 3;
}

/** The most severe problem of a topic's partitions, linked to them.
 * @param {{ health: TopicHealth | undefined }} props `health` may be undefined for a healthy topic. */
export function TopicHealthLabel({ health }) {
    const rank = severityRank(health);
    if (!health || rank === 3) return html`<${Pill} tone="good">healthy</${Pill}>`;
    const link = href(['topics', health.topic, 'partitions']);
    if (rank === 1) return html`<a class="pill warn" href=${link}>${count(health.blocked?.length)} blocked by a transaction</a>`;
    return rank === 0
        ? html`<a class="pill bad" href=${link}>${count(unavailable(health))} without a leader</a>`
        : html`<a class="pill warn" href=${link}>${count(health.under_replicated.length)} under-replicated</a>`;
}

/** A sentence in which each mention of brokers links to their page.
 * @param {{ text: string }} props */
export const BrokerLinks = ({ text }) =>
    text
        .split(/(\bbrokers? \d+(?:, \d+)*)/i)
        .map((part, index) => (index % 2 === 1 ? html`<a href=${href(['brokers'])}>${part}</a>` : part));

/** Links to the topics of partitions such as `orders-3`, each with the number of its partitions.
 * @param {string[]} names */
function topicLinks(names) {
    /** @type {Map<string, number>} */
    const topics = new Map();
    for (const name of names) {
        const topic = topicOf(name);
        if (topic !== undefined) topics.set(topic, (topics.get(topic) ?? 0) + 1);
    }
    const links = [...topics]
        .slice(0, NAMED_MAX)
        .map(([topic, size], index) => html`${index > 0 && ', '}<a href=${href(['topics', topic, 'partitions'])}>${topic}</a> (${size})`);
    const more = topics.size - NAMED_MAX;
    return html`${links}${more > 0 && html`${' and '}<a href=${href(['topics'], { health: 'unhealthy' })}>${plural(more, 'more topic')}</a>`}`;
}

/** Lists replicas that are described as `orders-3 on node 2: reason`.
 * @param {string[]} replicas */
function replicaList(replicas) {
    const items = replicas.slice(0, NAMED_MAX).map((text) => {
        const [, name, topic, rest] = /^((\S+)-\d+)( on .*)$/s.exec(text) ?? [];
        return html`<li>${name && html`<a href=${href(['topics', topic, 'partitions'])}>${name}</a>`}<${BrokerLinks} text=${sentence(rest ?? text)} /></li>`;
    });
    return html`<ul>${items}${replicas.length > NAMED_MAX && html`<li>and ${count(replicas.length - NAMED_MAX)} more</li>`}</ul>`;
}

/** @param {ReplicaDifference} difference */
function describeDifference({ first_offset: first, last_offset: last, sides }) {
    const described = sides.map(({ brokers, records }, index) => {
        const version = index === 0 ? 'one version' : 'another';
        return `${first === null ? version : plural(records, 'record')} on ${brokers.length === 1 ? 'broker' : 'brokers'} ${brokers.join(', ')}`;
    });
    return `${first === null ? 'replicated state' : `offsets ${first} to ${last}`}: ${described.join('; ')}`;
}

/** The first difference of each log.
 * @param {DifferingReplicas[]} logs */
function differenceList(logs) {
    const items = logs.slice(0, NAMED_MAX).map(({ log, differences, replacing }) => {
        const topic = topicOf(log);
        const name = topic ? html`<a href=${href(['topics', topic, 'partitions'])}>${log}</a>` : log;
        const text = differences.slice(0, 1).map(describeDifference).join('');
        return html`<li>${name}, <${BrokerLinks} text=${text} />${replacing.length > 0 && ' (being repaired)'}</li>`;
    });
    return html`<ul>${items}${logs.length > NAMED_MAX && html`<li>and ${count(logs.length - NAMED_MAX)} more</li>`}</ul>`;
}

/** One reason or warning of a health report, with links to what it concerns.
 * @param {{ text: string, report: HealthReport }} props */
export function Problem({ text, report }) {
    if (/^\d+ nodes? down$/.test(text)) {
        const down = report.nodes_down;
        return html`<${BrokerLinks} text=${down.length === 1 ? `Broker ${down[0]} is down` : `Brokers ${down.join(', ')} are down`} />`;
    }
    const problem = PARTITION_PROBLEMS.find(([, words]) => /^\d+ partitions? /.test(text) && text.endsWith(words));
    if (problem) return html`${text}: ${topicLinks(report[problem[0]])}`;
    const [, blocked, names] = /^(\d+ partitions? blocked by an old open transaction) \((.*?)\):/.exec(text) ?? [];
    if (blocked) {
        const links = names.split(', ').map((name, index) => {
            const topic = topicOf(name);
            return html`${index > 0 && ', '}${topic ? html`<a href=${href(['topics', topic, 'partitions'])}>${name}</a>` : name}`;
        });
        return html`${blocked}: ${links}. Consumers of committed records wait until it ends.`;
    }
    if (/^\d+ replicas? stopped/.test(text)) return html`${text}:${replicaList(report.broken)}`;
    if (/^\d+ replicas? whose/.test(text)) return html`${text}:${replicaList(report.lost)}`;
    const [differing] = /^\d+ logs? whose replicas differ/.exec(text) ?? [];
    if (differing) return html`${differing}; run <code>ottla cluster compare</code>:${differenceList(report.differing ?? [])}`;
    return html`<${BrokerLinks} text=${sentence(text)} />`;
}
