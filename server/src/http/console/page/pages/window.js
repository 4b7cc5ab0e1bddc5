// @ts-check
/** A page of records of several partitions, in the order of their times. Each partition has a window of offsets, so that going
 * earlier or later passes over nothing and repeats nothing. */

/** Records that are asked for at once, over all partitions. */
const ASKED_MAX = 2000;

/** @typedef {import('./record-list.js').Record} Record
 * @typedef {{ from: string, before: string, after: string, limit: number }} Wanted
 * @typedef {{ partition: number, log_start_offset: number | null, high_watermark: number | null }} Bounds
 * @typedef {{ records: Record[], starts: Map<number, number>, ends: Map<number, number>,
 *     isCut: boolean }} Window */

/** `0:12,1:9` and back.
 * @param {Map<number, number>} places */
export const written = (places) => [...places].map(([partition, offset]) => `${partition}:${offset}`).join(',');

/** @param {string} text @returns {Map<number, number>} */
function read(text) {
    const pairs = text.split(',').filter((pair) => pair !== '');
    return new Map(pairs.map((pair) => /** @type {[number, number]} */ (pair.split(':').map(Number))));
}

/** @param {Wanted} wanted */
const isBackwards = ({ from, before, after }) => before !== '' || (after === '' && from === 'latest');

/** Loads a page. The node ends an answer that becomes too large, which for a page that is read backwards would be at its newest
 * records: then fewer are asked for.
 * @param {Wanted} wanted @param {Bounds[]} partitions @param {(query: URLSearchParams) => Promise<any>} fetch */
export async function load(wanted, partitions, fetch) {
    let each = Math.max(1, Math.min(wanted.limit, Math.floor(ASKED_MAX / partitions.length)));
    for (;;) {
        const answer = await fetch(request(wanted, partitions, each));
        const page = choose(wanted, answer, each);
        if (each === 1 || !page.isCut) return { answer, ...page };
        each = Math.ceil(each / 4);
    }
}

/** What to ask for: a page before some offsets, after some, or from a place in each partition.
 * @param {Wanted} wanted @param {Bounds[]} partitions @param {number} each records of each partition */
function request({ from, before, after }, partitions, each) {
    const places = read(before || after);
    const place = (/** @type {Bounds} */ it) => {
        const [first, end] = [it.log_start_offset ?? 0, it.high_watermark ?? 0];
        const known = places.get(it.partition);
        if (before !== '') return Math.max(first, (known ?? end) - each);
        if (after !== '') return Math.max(first, known ?? first);
        if (from === 'latest') return `-${each}`;
        return /^\d+$/.test(from) ? Math.min(end, Math.max(first, Number(from))) : from;
    };
    const offsets = partitions.map((it) => `${it.partition}:${place(it)}`).join(',');
    return new URLSearchParams({ offsets, max_records_each: String(each), decode: 'schema' });
}

/** The records of an answer that belong on the page, and which offsets it covers. Partitions are merged by the times of their
 * next records: within one the order is that of the offsets, whatever its times are.
 * @param {Wanted} wanted @param {any} answer @param {number} each @returns {Window} */
function choose(wanted, answer, each) {
    const backwards = isBackwards(wanted);
    const bounds = read(wanted.before);
    /** @type {Map<number, Record[]>} */
    const queues = new Map();
    const [starts, ends] = [new Map(), new Map()];
    let isCut = false;
    // Answers come in any order, and of records of the same time the first partition's go first.
    const partitions = [...answer.partitions].sort((a, b) => a.partition - b.partition);
    for (const { partition, next_offset: next, log_start_offset: first, high_watermark: last } of partitions) {
        if (next === undefined) continue;
        const own = answer.records.filter((/** @type {Record} */ it) => it.partition === partition);
        const bound = bounds.get(partition) ?? last;
        if (backwards && own.length < each && next < bound) {
            isCut = true;
            starts.set(partition, bound);
            ends.set(partition, bound);
            continue;
        }
        const end = bounds.get(partition) ?? next;
        const records = own.filter((/** @type {Record} */ it) => it.offset < end);
        queues.set(partition, backwards ? records.reverse() : records);
        starts.set(partition, backwards ? Math.max(first, end - each) : (records[0]?.offset ?? next));
        ends.set(partition, end);
    }
    /** @type {Record[]} */
    const records = [];
    while (records.length < wanted.limit) {
        const heads = [...queues.values()].flatMap((queue) => queue.slice(0, 1));
        if (heads.length === 0) break;
        const head = heads.reduce((a, b) => ((backwards ? b.timestamp > a.timestamp : b.timestamp < a.timestamp) ? b : a));
        queues.get(head.partition)?.shift();
        records.push(head);
    }
    // What was left out is on the next page in that direction.
    for (const [partition, [left]] of queues) {
        if (left) (backwards ? starts : ends).set(partition, backwards ? left.offset + 1 : left.offset);
    }
    return { records, starts, ends, isCut };
}
