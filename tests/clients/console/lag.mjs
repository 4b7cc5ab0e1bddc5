// Tests that a group's page tells why the group lags. test.mjs runs them.

import assert from 'node:assert/strict';
import { api, until } from './browser.mjs';
import { onOneNode } from './node.mjs';
import { createTopic } from './steps.mjs';

/** @typedef {import('playwright-core').Page} Page */

/** @param {Page} page */
const progress = (page) => page.getByRole('region', { name: 'Progress' });

/** @param {Page} page @param {string} base */
async function partitionsWithoutACommitCountAsLag(page, base) {
    await api(`${base}/v1/topics/halves`, 'PUT', { partitions: 2 });
    await api(`${base}/v1/topics/halves/records`, 'POST', { records: [0, 1, 1, 1].map((partition) => ({ partition, value: 'v' })) });
    await api(`${base}/v1/groups/stopped/offsets`, 'PUT', { offsets: [{ topic: 'halves', partition: 0, offset: 1 }] });
    await page.goto(`${base}/#/groups/stopped`);
    await page.getByRole('row', { name: /^halves 1 none 3 3 .*no member/ }).waitFor();
    await progress(page).getByText('halves/1').waitFor();
    assert.equal(await page.locator('.large').innerText(), '3');
}

/** @param {Page} page @param {string} base */
async function aStuckConsumerIsToldFromASlowOne(page, base) {
    const topic = await createTopic(base, 'work');
    const append = () => topic.append(...Array(3).fill({ value: 'v' }));
    const join = async (/** @type {string} */ group) => {
        const members = `${base}/v1/groups/${group}/members`;
        await api(members, 'POST', { topics: ['work'], member_id: 'worker', session_timeout_ms: 300_000 });
        let delivery = '0';
        return async () => {
            const response = await fetch(`${members}/worker/records?max_records=1&wait_ms=30000&delivery=${delivery}`);
            assert(response.ok, await response.text());
            delivery = response.headers.get('delivery');
        };
    };
    await append();
    const [pollHung, pollSlow] = [await join('hung'), await join('slow')];
    await pollHung();
    await pollHung();

    // The slow consumer reads one record for every three that arrive, for as long as the test waits.
    const expectVerdict = async (/** @type {string} */ group, /** @type {string} */ verdict) => {
        await page.goto(`${base}/#/groups/${group}`);
        await until(async () => {
            await append();
            await pollSlow();
            return progress(page).getByText(verdict, { exact: true }).isVisible();
        });
        return progress(page).innerText();
    };
    const stuck = await expectVerdict('hung', 'stuck');
    assert.match(stuck, /Oldest unread record\s+\d+ \w+ old\s+Last poll\s+\d+ \w+ ago\s+Last commit\s+\d+ \w+ ago\s+At the same offset for/);
    assert.match(await expectVerdict('slow', 'too slow'), /is consuming, but its lag has not shrunk/);
}

/** @param {any} browser @param {string} ottla */
export async function groupProgress(browser, ottla) {
    await onOneNode(browser, ottla, [partitionsWithoutACommitCountAsLag, aStuckConsumerIsToldFromASlowOne]);
    console.log('console: lag (tells a stuck consumer from a slow one)');
}
