// @ts-check
/** The difference between two lists of lines, by the greedy algorithm of Myers. */

/** The number of edits at which the search gives up. Its memory grows with the square of this number. */
const EDITS_MAX = 2000;

/** @typedef {{ kind: 'same' | 'removed' | 'added' | 'skipped', text: string }} Line */

/** Returns the lines of both lists in order. If they differ too much, all are shown as removed and added.
 * @param {string[]} before @param {string[]} after @returns {Line[]} */
export function diffLines(before, after) {
    // `rounds[edits][removals]` is the furthest position in `before` that these numbers of edits and removals reach.
    const rounds = /** @type {Int32Array[]} */ ([]);
    for (let edits = 0; edits <= EDITS_MAX; edits += 1) {
        const previous = rounds[edits - 1];
        rounds.push(new Int32Array(edits + 1));
        for (let removals = 0; removals <= edits; removals += 1) {
            let x = 0;
            if (previous) x = endsWithAddition(previous, removals) ? previous[removals] : previous[removals - 1] + 1;
            const shift = edits - 2 * removals;
            while (x < before.length && before[x] === after[x + shift]) x += 1;
            rounds[edits][removals] = x;
            if (x >= before.length && x + shift >= after.length) return traceBack(rounds, removals, before, after);
        }
    }
    return [...before.map((text) => line('removed', text)), ...after.map((text) => line('added', text))];
}

/** @param {Line['kind']} kind @param {string} text @returns {Line} */
export const line = (kind, text) => ({ kind, text });

/** @param {Int32Array} previous @param {number} removals */
const endsWithAddition = (previous, removals) => removals === 0 || (removals < previous.length && previous[removals - 1] < previous[removals]);

/** @param {Int32Array[]} rounds @param {number} removals @param {string[]} before @param {string[]} after */
function traceBack(rounds, removals, before, after) {
    const lines = [];
    let [x, y] = [before.length, after.length];
    for (const previous of rounds.slice(0, -1).reverse()) {
        const isAddition = endsWithAddition(previous, removals);
        if (!isAddition) removals -= 1;
        const sameFrom = previous[removals] + (isAddition ? 0 : 1);
        for (; x > sameFrom; y -= 1) lines.push(line('same', before[--x]));
        lines.push(isAddition ? line('added', after[--y]) : line('removed', before[--x]));
    }
    return [...before.slice(0, x).map((text) => line('same', text)), ...lines.reverse()];
}

/** Replaces each run of lines that are further than `context` from a change with one marker.
 * @param {Line[]} lines @param {number} context */
export function aroundChanges(lines, context) {
    const kept = /** @type {Line[]} */ ([]);
    for (const [index, current] of lines.entries()) {
        const near = lines.slice(Math.max(0, index - context), index + context + 1);
        if (near.some(({ kind }) => kind !== 'same')) kept.push(current);
        else if (kept.at(-1)?.kind !== 'skipped') kept.push(line('skipped', '⋯'));
    }
    return kept;
}
