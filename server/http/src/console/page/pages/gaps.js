// @ts-check
/** Reads past offsets that have no record: transaction markers, aborted records and records removed by compaction. */

/** The maximum number of additional requests for one page. The next page continues where they stopped. */
const REQUESTS_MAX = 40;

/** @typedef {import('./record-list.js').Record} Record
 * @typedef {(query: URLSearchParams) => Promise<any>} Fetch
 * @typedef {{ partition: number, first: number, last: number, start: number, end: number, records: Record[] }} Range
 *     `records` holds all records from `start` to `end`, in offset order. The readable offsets are `first` to `last`. */

/** Returns the offset at which committed reads of a partition end.
 * @param {{ last_stable_offset: number }} partition @returns {number} */
export const stableEnd = (partition) => partition.last_stable_offset;

/** Reads up to `each` records per partition, and returns a lookup of each partition's records and next offset.
 * @param {Fetch} fetch @param {[number, number][]} offsets pairs of partition and offset @param {number} each
 * @returns {Promise<(partition: number) => { records: Record[], next: number }>} `next` is -1 if the read failed */
async function read(fetch, offsets, each) {
    const starts = offsets.map((pair) => pair.join(':')).join(',');
    const answer = await fetch(new URLSearchParams({ offsets: starts, max_records_each: String(each), decode: 'schema' }));
    return (partition) => ({
        records: answer.records.filter((/** @type {Record} */ it) => it.partition === partition),
        next: answer.partitions.find((/** @type {{ partition: number }} */ it) => it.partition === partition)?.next_offset ?? -1,
    });
}

/** Moves the start of each range back until it has `each` records. Records can only be read forwards, so the step doubles while
 * it finds nothing, and halves when the read ends before it reaches the range.
 * @param {Range[]} ranges @param {number} each @param {Fetch} fetch @returns {Promise<void>} */
export async function extendBackwards(ranges, each, fetch) {
    let searches = ranges.map((range) => ({ range, step: each, mayGrow: true }));
    for (let request = 0; request < REQUESTS_MAX; request += 1) {
        searches = searches.filter(({ range, step }) => step > 0 && range.records.length < each && range.start > range.first);
        if (searches.length === 0) return;
        const starts = searches.map(({ range, step }) => Math.max(range.first, range.start - step));
        const found = await read(fetch, searches.map(({ range }, index) => [range.partition, starts[index]]), each);
        for (const [index, search] of searches.entries()) {
            const { range } = search;
            const { records, next } = found(range.partition);
            if (next < range.start) {
                // A read that failed or got no share of the response would not succeed with a smaller step either.
                search.step = next <= starts[index] ? 0 : Math.floor((range.start - starts[index]) / 2);
                search.mayGrow = false;
                continue;
            }
            const earlier = records.filter((it) => it.offset < range.start);
            range.records.unshift(...earlier);
            range.start = starts[index];
            if (earlier.length > 0) search.mayGrow = true;
            else if (search.mayGrow) search.step *= 2;
        }
    }
}

/** Moves the end of each empty range forward until it has a record.
 * @param {Range[]} ranges @param {number} each @param {Fetch} fetch @returns {Promise<void>} */
export async function extendForwards(ranges, each, fetch) {
    let empty = ranges;
    for (let request = 0; request < REQUESTS_MAX; request += 1) {
        empty = empty.filter((range) => range.records.length === 0 && range.end < range.last);
        if (empty.length === 0) return;
        const found = await read(fetch, empty.map((range) => [range.partition, range.end]), each);
        empty = empty.filter((range) => found(range.partition).next > range.end);
        for (const range of empty) {
            const { records, next } = found(range.partition);
            [range.records, range.end] = [records, next];
        }
    }
}
