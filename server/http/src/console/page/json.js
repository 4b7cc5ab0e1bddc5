// @ts-check
/** JSON whose numbers stay as they were written. */

/** Reads JSON. An integer beyond 2^53 becomes a BigInt, and any other number that would change stays as it was
 * written. Both need a browser that provides the source text.
 * @param {string} text @returns {unknown} */
export function parse(text) {
    const reviver = (/** @type {string} */ _key, /** @type {unknown} */ value, /** @type {any} */ context) => {
        const source = context?.source;
        if (typeof value !== 'number' || source === undefined) return value;
        if (/^-?\d+$/.test(source) && source !== '-0') return Number.isSafeInteger(value) ? value : BigInt(source);
        return String(value) === source ? value : /** @type {any} */ (JSON).rawJSON(source);
    };
    return JSON.parse(text, /** @type {any} */ (reviver));
}

/** Reads JSON that is only written again. Its numbers keep their form, such as `1.0`, where the browser tells it.
 * @param {string} text @returns {unknown} */
export function parseVerbatim(text) {
    const reviver = (/** @type {string} */ _key, /** @type {unknown} */ value, /** @type {any} */ context) =>
        typeof value === 'number' && context?.source !== undefined ? /** @type {any} */ (JSON).rawJSON(context.source) : value;
    return JSON.parse(text, /** @type {any} */ (reviver));
}

/** Writes JSON in which the integers of `parse` keep all their digits.
 * @param {unknown} value @param {number} [indent] */
export function stringify(value, indent) {
    // A browser that gives `parse` the source text of numbers also has `JSON.rawJSON`.
    const exact = (/** @type {string} */ _key, /** @type {unknown} */ member) =>
        typeof member === 'bigint' ? /** @type {any} */ (JSON).rawJSON(String(member)) : member;
    return JSON.stringify(value, exact, indent);
}

/** What a text is as JSON, if it is an object or a list.
 * @param {string} text */
export function structure(text) {
    if (!/^\s*[[{]/.test(text)) return undefined;
    try {
        return parse(text);
    } catch {
        return undefined;
    }
}

/** Returns whether a parsed value is an object or an array.
 * @param {unknown} value @returns {value is { [name: string]: unknown }} */
export const isContainer = (value) => typeof value === 'object' && value !== null && !(/** @type {any} */ (JSON).isRawJSON?.(value));
