// Tests that a view that missed something, or is stale or a substitute, says so. test.mjs runs them.

import assert from 'node:assert/strict';
import { api, until, whileHidden } from './browser.mjs';
import { onOneNode } from './node.mjs';
import { button, createTopic, field, listedOffsets } from './steps.mjs';

/** @typedef {import('playwright-core').Page} Page */

/** @param {number} length */
const records = (length) => Array(length).fill({ key: 'k', value: 'v' });

/** @param {Page} page @param {string} base */
async function theTailResumesAfterItsTabWasHidden(page, base) {
    const topic = await createTopic(base, 'tailed');
    const expectListed = async (/** @type {number[]} */ offsets) => {
        await button(page, `Record ${offsets[0]} of partition 0`).waitFor();
        assert.deepEqual(await listedOffsets(page), offsets);
    };
    await topic.append(...records(1));
    await page.goto(`${base}/#/topics/tailed/records?from=live`);
    await page.getByText('Waiting for records').waitFor();
    await whileHidden(page, () => topic.append(...records(2)));
    await expectListed([2, 1]);
    await whileHidden(page, () => topic.append(...records(1)));
    await expectListed([3, 2, 1]);

    await whileHidden(page, () => topic.append(...records(3)).then(() => topic.trim(6)));
    await page.getByText('Offsets 4 to 5 of partition 0 were removed').waitFor();
    await expectListed([6, 3, 2, 1]);

    await whileHidden(page, async () => {
        await api(`${topic.url}?accept_loss=true`, 'PATCH', { partitions: 2 });
        await topic.append({ partition: 1, value: 'in a new partition' });
    });
    await button(page, 'Record 0 of partition 1').waitFor();
}

/** @param {Page} page @param {string} base */
async function aLinkOpensOnlyItsOwnRecord(page, base) {
    const topic = await createTopic(base, 'linked');
    const expectNotice = async (/** @type {string} */ url, /** @type {string} */ text) => {
        await page.goto(url);
        await page.getByText(text).waitFor();
        assert.equal(await page.locator('.detail').count(), 0, text);
    };
    const linkTo = (/** @type {number} */ offset) => `${base}/#/topics/linked/records?from=${offset}&partition=0&limit=1`;
    await topic.append(...records(3));
    await page.goto(linkTo(0));
    const link = new URL(await page.getByRole('link', { name: 'Link to this record' }).getAttribute('href'), base).href;
    await expectNotice(linkTo(9), 'There is no record at offset 9 of partition 0 yet');

    // From here on, the page's last poll of the topic may be older than its records.
    await api(`${base}/v1/transactions`, 'POST', { records: [{ topic: 'linked', value: 'before a marker' }] });
    await until(async () => (await api(topic.url)).partitions[0].high_watermark === 5);
    await topic.append({ value: 'the newest' });
    await page.goto(linkTo(5));
    await page.locator('.detail').getByText('the newest').waitFor();
    assert.equal(await field(page, 'Offset').inputValue(), '5');
    await expectNotice(linkTo(4), 'There is no record at offset 4 of partition 0: ');
    await topic.trim(2);
    await expectNotice(link, 'The record at offset 0 of partition 0 is gone');

    await page.goto('about:blank');
    await api(`${topic.url}?accept_loss=true`, 'DELETE');
    await (await createTopic(base, 'linked')).append(...records(1));
    await expectNotice(link, 'its topic was deleted');
}

/** @param {Page} page @param {string} base */
async function aFailedPollIsReported(page, base) {
    const notice = page.getByText('Part of this page could not be refreshed');
    await createTopic(base, 'polled');
    await page.goto(`${base}/#/topics/polled/partitions`);
    await page.getByText('0 records').waitFor();
    await page.route('**/polled/counts', (route) => route.abort());
    await notice.waitFor();
    await page.unroute('**/polled/counts');
    await notice.waitFor({ state: 'detached' });
}

/** @param {Page} page @param {string} base */
async function aSearchSaysThatItPrecedesAProducedRecord(page, base) {
    await (await createTopic(base, 'searched')).append({ value: 'needle' });
    await page.goto(`${base}/#/topics/searched/records?from=search&contains=needle`);
    await page.getByText('search complete').waitFor();
    await button(page, 'Produce').click();
    await field(page, 'Value').fill('another needle');
    await button(page.getByRole('dialog'), 'Produce').click();
    await button(page, 'Close').click();
    await page.getByText('These results lack what you have produced').waitFor();
    await button(page, 'Search').click();
    await page.getByText(/^2 found/).waitFor();
    assert.equal(await page.getByText('These results lack').count(), 0);
}

/** @param {any} browser @param {string} ottla */
export async function staleness(browser, ottla) {
    const tests = [theTailResumesAfterItsTabWasHidden, aLinkOpensOnlyItsOwnRecord, aFailedPollIsReported, aSearchSaysThatItPrecedesAProducedRecord];
    await onOneNode(browser, ottla, tests);
    console.log('console: staleness (a view says what it lacks)');
}
