// @ts-check
/** Rates and sums from what `/v1/activity` tells: totals of every node since its start. */

/** @typedef {{ at_ms: number, produced_records: number, produced_bytes: number, fetched_bytes: number, cpu_ms: number,
 *     memory_bytes: number, disk_free_bytes: number, leading: number }} Sample
 * @typedef {{ topic: string, leading: number, replicas: number, log_bytes: number, produced_records: number,
 *     produced_bytes: number, fetched_records: number, fetched_bytes: number }} TopicHere
 * @typedef {{ group: string, topic: string, members: number, lag_records: number, lag_seconds: number }} Lag
 * @typedef {{ node: number, samples: Sample[], topics: TopicHere[], groups: Lag[] }} Node
 * @typedef {{ nodes: Node[], earlier_samples?: { node: number, samples: Sample[] }[] }} Activity */

/** The interval between the samples of a node, and between the points of a chart, in milliseconds. */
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

/** Returns the samples of each broker, including those from before it stopped or restarted.
 * @param {Activity} activity @returns {Map<number, Sample[]>} */
export function samplesByBroker(activity) {
    /** @type {Map<number, Sample[]>} */
    const brokers = new Map();
    for (const { node, samples } of [...(activity.earlier_samples ?? []), ...activity.nodes]) {
        brokers.set(node, [...(brokers.get(node) ?? []), ...samples]);
    }
    return brokers;
}

/** Returns a broker's average rate in the step that ends at `to`.
 * @param {Sample[]} samples @param {'produced_records' | 'produced_bytes' | 'fetched_bytes'} field @param {number} to */
export function rateInStep(samples, field, to) {
    const overlap = (/** @type {number} */ begin, /** @type {number} */ end) =>
        Math.max(0, Math.min(to, end) - Math.max(to - STEP_MS, begin));
    return rates(samples, field).reduce((sum, { at, rate }, index) => sum + (rate * overlap(samples[index].at_ms, at)) / STEP_MS, 0);
}

/** Returns the rate of the whole cluster at regular steps. It is unknown where the samples of a broker are missing,
 * because the sum of the others would understate it. A broker that is back has saved its samples, unless a gap applies.
 * @param {Activity} activity @param {'produced_records' | 'produced_bytes' | 'fetched_bytes'} field
 * @param {import('./events.js').Outage[]} outages
 * @param {number | null} unknownFrom the time from which no rate is known, if the quorum is lost
 * @param {import('./events.js').Gap[]} [historyGaps]
 * @returns {import('./chart.js').Point[]} */
export function ratesOfAll(activity, field, outages, unknownFrom, historyGaps = []) {
    const brokers = [...samplesByBroker(activity)].filter(([, samples]) => samples.length > 0);
    const isDown = (/** @type {number} */ id) => outages.some((outage) => outage.broker === id && outage.to === null);
    const ends = brokers.filter(([id]) => !isDown(id)).map(([, samples]) => samples[samples.length - 1].at_ms);
    if (ends.length === 0) return [];
    // Brokers take their samples at different moments, so the chart covers only the steps that all have sampled.
    const starts = brokers.map(([, samples]) => samples[0].at_ms);
    const start = Math.max(...starts.filter((at) => at <= Math.min(...starts) + STEP_MS));
    const isLost = (/** @type {import('./events.js').Outage} */ { broker, from, to }) =>
        to === null ||
        historyGaps.some((gap) => gap.node === broker && !['evicted', 'unsaved'].includes(gap.reason) && (gap.from_ms ?? from) <= from && from <= gap.at_ms);
    const gaps = outages.filter(isLost).map(({ broker, from }) => {
        const samples = brokers.find(([id]) => id === broker)?.[1] ?? [];
        return [samples.findLast((sample) => sample.at_ms <= from + STEP_MS)?.at_ms ?? -Infinity, from];
    });
    for (const gap of historyGaps) if (gap.reason === 'unobserved') gaps.push([gap.from_ms ?? -Infinity, gap.at_ms]);
    if (unknownFrom !== null) gaps.push([unknownFrom, Infinity]);
    const points = [];
    for (let to = (Math.ceil(start / STEP_MS) + 1) * STEP_MS; to <= Math.min(...ends); to += STEP_MS) {
        const from = to - STEP_MS;
        const isUnknown = gaps.some(([begin, end]) => begin < end && begin < to && from < end);
        points.push({ at: to, value: isUnknown ? null : brokers.reduce((sum, [, samples]) => sum + rateInStep(samples, field, to), 0) });
    }
    return points;
}

/** Counts the partitions that a broker leads and its replicas, without those of the metadata and the coordinators.
 * @param {Activity | null} activity @param {number} broker */
export function partitionsOn(activity, broker) {
    const topics = activity?.nodes.find((node) => node.node === broker)?.topics;
    const sum = (/** @type {'leading' | 'replicas'} */ field) => topics?.reduce((total, topic) => total + topic[field], 0);
    return { leading: sum('leading'), replicas: sum('replicas') };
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
