// Tests a long table whose rows differ in height. test.mjs runs it.

import assert from 'node:assert/strict';
import { api, until } from './browser.mjs';
import { onOneNode } from './node.mjs';

/** Each topic causes at least two events, and the long names wrap. */
const NAMES = Array.from({ length: 90 }, (_, at) => `topic-${at}-${'long'.repeat(at % 30 < 10 ? 55 : 0)}`);
const STEP = 300;
/** A node merges the events of more topics than this, if it sees their changes at once. */
const SEPARATE_EVENTS_MAX = 8;

/** Scrolls a table by `step`, and returns how far a row moved and whether rows cover the visible part. It runs in the page.
 * @param {HTMLElement} box @param {number} step */
async function scroll(box, step) {
    const rows = () => [...box.querySelectorAll('tbody tr:not(.spacer)')];
    const { top, bottom } = box.getBoundingClientRect();
    const row = rows().find((it) => it.getBoundingClientRect().top > top);
    const before = row.getBoundingClientRect().top;
    const room = step > 0 ? box.scrollHeight - box.clientHeight - box.scrollTop : box.scrollTop;
    box.scrollTop += step;
    // The table draws on the scroll event, which precedes the next frame.
    for (let frame = 0; frame < 3; frame += 1) await new Promise((resolve) => globalThis.requestAnimationFrame(resolve));
    const isBlank = [...box.querySelectorAll('.spacer')].map((it) => it.getBoundingClientRect()).some((it) => it.bottom > top && it.top < bottom);
    return { moved: before - row.getBoundingClientRect().top, isBlank, isAtEnd: room < Math.abs(step) };
}

/** Changes every topic, so that each gets an event of its own.
 * @param {string} base @param {string} kind @param {(url: string) => Promise<unknown>} change */
async function changeEach(base, kind, change) {
    for (let first = 0; first < NAMES.length; first += SEPARATE_EVENTS_MAX) {
        const names = NAMES.slice(first, first + SEPARATE_EVENTS_MAX);
        for (const name of names) await change(`${base}/v1/topics/${name}`);
        const count = async () => (await api(`${base}/v1/events?limit=1000`)).events.filter((it) => it.kind === kind).length;
        await until(async () => (await count()) >= first + names.length);
    }
}

/** @param {import('playwright-core').Page} page @param {string} base */
async function rowsMoveAsFarAsTheTableIsScrolled(page, base) {
    await changeEach(base, 'topic-created', (url) => api(url, 'PUT', { partitions: 1 }));
    await changeEach(base, 'topic-deleted', (url) => api(`${url}?accept_loss=true`, 'DELETE'));
    // The filter keeps later events from moving the rows.
    await page.goto(`${base}/#/timeline?filter=ted topic`);
    await page.getByText(`${2 * NAMES.length} events`, { exact: true }).waitFor();
    const table = page.locator('.windowed');
    for (const step of [STEP, -STEP]) {
        for (;;) {
            const { moved, isBlank, isAtEnd } = await table.evaluate(scroll, step);
            assert(!isBlank, 'a part of the table is blank');
            if (isAtEnd) break;
            assert(Math.abs(moved - step) < 3, `a row moved by ${moved} pixels instead of ${step}`);
        }
        await table.getByText(step > 0 ? `Created topic ${NAMES[0]}` : `Deleted topic ${NAMES.at(-1)}`).waitFor();
    }
}

/** @param {any} browser @param {string} ottla */
export async function scrolling(browser, ottla) {
    await onOneNode(browser, ottla, [rowsMoveAsFarAsTheTableIsScrolled]);
    console.log('console: scrolling (a long timeline neither jumps nor is blank)');
}
