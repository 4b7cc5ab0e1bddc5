// @ts-check
/** Reads what users type or paste. Each function accepts what `format.js` prints for its kind of value, and throws an error with the
 * cause for what it cannot read. */

/** @type {Record<string, number>} */
const MS_PER = { ms: 1, s: 1000, sec: 1000, second: 1000, m: 60_000, min: 60_000, minute: 60_000, h: 3_600_000, hour: 3_600_000, d: 86_400_000, day: 86_400_000, week: 604_800_000 };
/** @type {Record<string, number>} */
const BYTES_PER = { b: 1, byte: 1, kb: 1e3, mb: 1e6, gb: 1e9, tb: 1e12, kib: 2 ** 10, mib: 2 ** 20, gib: 2 ** 30, tib: 2 ** 40, pib: 2 ** 50 };
/** Digits, perhaps in groups of three. */
const DIGITS = String.raw`(?:\d{1,3}(?:,\d{3})+|\d+)`;
const AMOUNT = new RegExp(String.raw`(${DIGITS}(?:\.\d+)?)\s*([a-z]+)\s*`, 'gy');
const TIME = /^(?:(\d{4})-?(\d\d)-?(\d\d))?(?:(?:^|[T ])(\d\d?):(\d\d)(?::(\d\d)(?:\.(\d+))?)? ?(Z|UTC|[+-]\d\d:?\d\d)?)?$/i;

/** Returns the value that `read` makes of a text, or its error, for a field that is read as it is typed.
 * @template T @param {(text: string) => T} read @param {string} text @returns {{ value?: T, error: Error | null }} */
export function tryRead(read, text) {
    try {
        return { value: read(text), error: null };
    } catch (error) {
        return { error: /** @type {Error} */ (error) };
    }
}

/** Reads `1234`, `1,234` or `-5`.
 * @param {string} text @returns {number} */
export function readCount(text) {
    const value = new RegExp(`^[+-]?${DIGITS}$`).test(text.trim()) ? Number(text.replaceAll(',', '')) : NaN;
    if (!Number.isSafeInteger(value)) throw new Error(`“${text}” is not a whole number below 2^53.`);
    return value;
}

/** Adds up amounts with units. Returns NaN if the text has anything else.
 * @param {string} text @param {Record<string, number>} units @returns {number} */
function sum(text, units) {
    const lower = text.trim().toLowerCase();
    if (lower === '' || lower.replace(AMOUNT, '') !== '') return NaN;
    const amounts = [...lower.matchAll(AMOUNT)].map(
        ([, amount, unit]) => Number(amount.replaceAll(',', '')) * (units[unit] ?? units[unit.replace(/s$/, '')]),
    );
    return Math.round(amounts.reduce((a, b) => a + b));
}

/** Reads `7 days`, `1 min 30 s` or `1.5h` as milliseconds.
 * @param {string} text @returns {number} */
export function readDuration(text) {
    const ms = sum(text, MS_PER);
    if (!Number.isSafeInteger(ms)) throw new Error(`“${text}” is not a duration. Write it with a unit, such as 7 days, 12 h or 500 ms.`);
    return ms;
}

/** Reads `1.5 GiB` or `10 MB/s` as bytes.
 * @param {string} text @returns {number} */
export function readSize(text) {
    const bytes = sum(text.replace(/\/s\s*$/, ''), BYTES_PER);
    if (!Number.isSafeInteger(bytes)) throw new Error(`“${text}” is not a size. Write it with a unit, such as 512 KiB or 1.5 GiB.`);
    return bytes;
}

/** Returns the time of a match of `TIME`, or NaN if the calendar or the local clock has no such time.
 * @param {string[]} match @returns {number} */
function timeOf([, year, month, day, hour = '0', minute = '0', second = '0', fraction = '', zone]) {
    const now = new Date();
    const date = year ? [year, month, day] : [now.getFullYear(), now.getMonth() + 1, now.getDate()];
    const two = (/** @type {string | number} */ part) => String(part).padStart(2, '0');
    const clock = `${date.map(two).join('-')}T${[hour, minute, second].map(two).join(':')}.${fraction.padEnd(3, '0').slice(0, 3)}`;
    const at = new Date(clock + (zone ?? '').replace(/^(z|utc)$/i, 'Z').replace(/(\d\d)(\d\d)$/, '$1:$2'));
    // `Date` moves 30 February, or an hour that daylight saving time skips, to a time that exists.
    const exists = new Date(`${clock}Z`).getUTCDate() === Number(date[2]) && (zone !== undefined || at.getHours() === Number(hour));
    return exists ? at.getTime() : NaN;
}

/** Reads a time as milliseconds since the Unix epoch. As in the console's output, a time without a zone is local, and one without
 * a date is today's.
 * @param {string} text @returns {number} */
export function readTime(text) {
    // A record's time is followed by its milliseconds, and a delivery time by its distance from now.
    const bare = text.trim().replace(/\s*\(.*\)$/, '');
    if (bare === 'now') return Date.now();
    if (bare.endsWith(' ago')) return Date.now() - readDuration(bare.slice(0, -' ago'.length));
    if (bare.startsWith('in ')) return Date.now() + readDuration(bare.slice('in '.length));
    // As for the broker, a number is a time only from 1973 to 5138, because another is probably in another unit.
    if (/^(0|[1-9]\d{11,13})$/.test(bare)) return Number(bare);
    const match = bare === '' ? null : TIME.exec(bare);
    const ms = match ? timeOf(match) : NaN;
    if (!Number.isNaN(ms)) return ms;
    if (/^\d{9,11}$/.test(bare)) throw new Error(`“${text}” looks like seconds since 1970. Append 000 to give milliseconds.`);
    if (match) throw new Error(`The time “${text}” does not exist.`);
    throw new Error(`“${text}” is not a time. Write it like 2027-01-31 08:00, 08:00:30, 2027-01-31T08:00Z or 2 h ago.`);
}

/** Reads a time, and returns it in RFC 3339, which means the same in every time zone.
 * @param {string} text @returns {string} */
export const readInstant = (text) => new Date(readTime(text)).toISOString();
