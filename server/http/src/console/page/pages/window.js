// @ts-check
/** A page of records of several partitions, in the order of their times. Each partition has a window of offsets, so that going
 * earlier or later passes over nothing and repeats nothing. */

import { extendBackwards, extendForwards, stableEnd } from './gaps.js';

/** Records that are asked for at once, over all partitions. */
const ASKED_MAX = 2000;

/** @typedef {import('./record-list.js').Record} Record
 * @typedef {{ from: string, before: string, after: string, limit: number }} Wanted
 * @typedef {{ partition: number, log_start_offset: number | null, high_watermark: number | null }} Bounds
 * @typedef {{ records: Record[], starts: Map<number, number>, ends: Map<number, number> }} Window
 * @typedef {import('./gaps.js').Range} Range */

/** `0:12,1:9` and back.
 * @param {Map<number, number>} places */
export const written = (places) => [...places].map(([partition, offset]) => `${partition}:${offset}`).join(',');

/** @param {string} text @returns {Map<number, number>} */
function read(text) {
    const pairs = text.split(',').filter((pair) => pair !== '');
    return new Map(pairs.map((pair) => /** @type {[number, number]} */ (pair.split(':').map(Number))));
}

/** Returns the offset at which a page was asked to begin in a partition, if it was given one.
 * @param {Wanted} wanted @param {number} partition @returns {number | undefined} */
export function wantedStart({ from, before, after }, partition) {
    if (before !== '' || after !== '') return read(after).get(partition);
    return /^\d+$/.test(from) ? Number(from) : undefined;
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
        const { ranges, cut } = covered(wanted, answer, each);
        if (each === 1 || cut.size === 0) {
            const extend = isBackwards(wanted) ? extendBackwards : extendForwards;
            await extend(ranges.filter((range) => !cut.has(range)), each, fetch);
            return { answer, ...choose(wanted, ranges) };
        }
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

/** The range of offsets that an answer covers in each partition. A page that is read backwards lacks the newest records of a
 * partition in `cut`.
 * @param {Wanted} wanted @param {any} answer @param {number} each @returns {{ ranges: Range[], cut: Set<Range> }} */
function covered(wanted, answer, each) {
    const bounds = read(wanted.before);
    const isOldest = wanted.from === 'earliest' && wanted.before === '' && wanted.after === '';
    /** @type {Range[]} */
    const ranges = [];
    const cut = new Set();
    // Answers come in any order, and of records of the same time the first partition's go first.
    for (const it of [...answer.partitions].sort((a, b) => a.partition - b.partition)) {
        const { partition, next_offset: next, log_start_offset: first } = it;
        if (next === undefined) continue;
        const last = stableEnd(it);
        const own = answer.records.filter((/** @type {Record} */ record) => record.partition === partition);
        const bound = Math.min(bounds.get(partition) ?? last, last);
        if (isBackwards(wanted) && own.length < each && next < bound) {
            ranges.push({ partition, first, last, start: bound, end: bound, records: [] });
            cut.add(ranges.at(-1));
            continue;
        }
        const end = bounds.has(partition) ? bound : Math.min(next, last);
        const records = own.filter((/** @type {Record} */ record) => record.offset < end);
        ranges.push({ partition, first, last, start: isOldest ? first : (records[0]?.offset ?? end), end, records });
    }
    return { ranges, cut };
}

/** The records that belong on the page, and which offsets it covers. Partitions are merged by the times of their next records:
 * within one the order is that of the offsets, whatever its times are.
 * @param {Wanted} wanted @param {Range[]} ranges @returns {Window} */
function choose(wanted, ranges) {
    const backwards = isBackwards(wanted);
    const queues = new Map(ranges.map((it) => [it.partition, backwards ? it.records.reverse() : it.records]));
    const starts = new Map(ranges.map((it) => [it.partition, it.start]));
    const ends = new Map(ranges.map((it) => [it.partition, it.end]));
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
    return { records, starts, ends };
}
