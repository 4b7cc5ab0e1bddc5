// @ts-check
/** Where a record is sent, such that a retry cannot store it twice. */

import { get, newIdempotencyKey, path } from '../api.js';
import { toBytes } from '../value.js';

/** @typedef {{ url: string, headers: { [name: string]: string } }} Target */

/** Kafka's hash of a key, as in the broker's `partitioner.rs`.
 * @param {Uint8Array} bytes @returns {number} */
function murmur2(bytes) {
    const mix = (/** @type {number} */ value) => Math.imul(value, 0x5bd1e995);
    let hash = 0x9747b28c ^ bytes.length;
    for (let at = 0; at < bytes.length; at += 4) {
        const word = bytes.subarray(at, at + 4).reduce((sum, byte, index) => sum | (byte << (8 * index)), 0);
        hash = at + 4 <= bytes.length ? mix(hash) ^ mix(mix(word) ^ (mix(word) >>> 24)) : mix(hash ^ word);
    }
    hash = mix(hash ^ (hash >>> 13));
    return (hash ^ (hash >>> 15)) & 0x7fffffff;
}

/** Returns the partition for a record that names none, or undefined to let the broker choose. The broker remembers such a request
 * in an arbitrary partition, so the console chooses while one has no leader. It cannot for a key that the broker encodes.
 * @param {string} topic @param {{ [member: string]: any }} record @returns {Promise<number | undefined>} */
async function choosePartition(topic, { key, key_encoding: encoding }) {
    /** @type {{ partition: number, leader: number | null }[]} */
    const partitions = (await get(`v1/topics/${path(topic)}`).catch(() => null))?.partitions ?? [];
    if (key === undefined || partitions.every((it) => it.leader !== null)) return undefined;
    return key === null ? partitions.find((it) => it.leader !== null)?.partition : murmur2(toBytes(key, encoding)) % partitions.length;
}

/** Returns the URL and the headers that every attempt to append this record must use.
 * @param {string} topic @param {{ [member: string]: any }} record @returns {Promise<Target>} */
export async function targetOf(topic, record) {
    const partition = record.partition ?? (await choosePartition(topic, record));
    const place = partition === undefined ? path(topic) : path(topic, 'partitions', partition);
    return { url: `v1/topics/${place}/records`, headers: { 'idempotency-key': newIdempotencyKey() } };
}
