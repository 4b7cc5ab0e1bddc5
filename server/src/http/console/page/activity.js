// @ts-check
/** Rates and sums from what `/v1/activity` tells: totals of every node since its start. */

/** @typedef {{ at_ms: number, produced_records: number, produced_bytes: number, fetched_bytes: number, cpu_ms: number,
 *     memory_bytes: number, disk_free_bytes: number, leading: number }} Sample
 * @typedef {{ topic: string, leading: number, replicas: number, log_bytes: number, produced_records: number,
 *     produced_bytes: number, fetched_records: number, fetched_bytes: number }} TopicHere
 * @typedef {{ group: string, topic: string, members: number, lag_records: number, lag_seconds: number }} Lag
 * @typedef {{ node: number, samples: Sample[], topics: TopicHere[], groups: Lag[] }} Node
 * @typedef {{ nodes: Node[] }} Activity */

/** How far apart samples of two nodes may be that are added up, in milliseconds. */
const STEP_MS = 5000;

/** What a total grew by in a second, at each of its samples. A node that began anew counts from 0.
 * @param {Sample[]} samples @param {'produced_records' | 'produced_bytes' | 'fetched_bytes' | 'cpu_ms'} field
 * @returns {{ at: number, rate: number }[]} */
export function rates(samples, field) {
    return samples.slice(1).map((sample, index) => {
        const before = samples[index];
        const grown = sample[field] >= before[field] ? sample[field] - before[field] : sample[field];
        return { at: sample.at_ms, rate: (1000 * grown) / Math.max(1, sample.at_ms - before.at_ms) };
    });
}

/** The same over all nodes.
 * @param {Activity} activity @param {'produced_records' | 'produced_bytes' | 'fetched_bytes'} field
 * @returns {number[]} */
export function ratesOfAll(activity, field) {
    /** @type {Map<number, number>} */
    const sums = new Map();
    for (const node of activity.nodes) {
        for (const { at, rate } of rates(node.samples, field)) {
            const step = Math.round(at / STEP_MS);
            sums.set(step, (sums.get(step) ?? 0) + rate);
        }
    }
    const steps = [...sums].sort(([a], [b]) => a - b).map(([, rate]) => rate);
    // Not all nodes have told of the last step yet.
    return steps.length > 2 ? steps.slice(0, -1) : steps;
}

/** Totals of each topic over all nodes.
 * @param {Activity} activity @returns {Map<string, TopicHere>} */
export function byTopic(activity) {
    /** @type {Map<string, any>} */
    const topics = new Map();
    for (const { topic, ...totals } of activity.nodes.flatMap((node) => node.topics)) {
        const sum = topics.get(topic) ?? { topic };
        for (const [name, value] of Object.entries(totals)) sum[name] = (sum[name] ?? 0) + value;
        topics.set(topic, sum);
    }
    return topics;
}

/** How far groups are behind, each over all of its topics.
 * @param {Activity} activity @returns {Map<string, { records: number, seconds: number }>} */
export function byGroup(activity) {
    /** @type {Map<string, { records: number, seconds: number }>} */
    const groups = new Map();
    for (const lag of activity.nodes.flatMap((node) => node.groups)) {
        const sum = groups.get(lag.group) ?? { records: 0, seconds: 0 };
        groups.set(lag.group, { records: sum.records + lag.lag_records, seconds: Math.max(sum.seconds, lag.lag_seconds) });
    }
    return groups;
}
