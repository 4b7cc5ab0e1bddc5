// Tests of the Queues page, and of queues on other pages. test.mjs runs them.

import assert from 'node:assert/strict';
import { api } from './browser.mjs';
import { startNode } from './node.mjs';

/** A name with markup and with the characters that have a meaning in URLs. */
const NAME = '<b>mail</b>/1?a#b %';
const REASON = '<img src=x onerror=alert(1)> & "more"';
const HOUR_MS = 3_600_000;

/** @typedef {import('playwright-core').Page} Page
 * @typedef {(page: Page, name: string) => Promise<void>} Inspect checks the page that is currently shown */

const button = (page, name) => page.getByRole('button', { name, exact: true });

/** Creates a queue with 4 ready, 3 locked, 1 delayed and 2 dead records, and returns the receipts of the locked ones. */
async function seed(base, queue) {
    await api(`${base}/v1/topics/jobs`, 'PUT', { partitions: 2 });
    await api(`${base}/v1/topics/failed`, 'PUT', {});
    await api(queue, 'PUT', { topics: ['jobs'], lock_ms: HOUR_MS, dead_letter_topic: 'failed' });
    await api(`${base}/v1/topics/jobs/partitions/0/records`, 'POST', { records: Array.from({ length: 10 }, () => ({ value: 'v' })) });
    const receipts = (await api(`${queue}/receive`, 'POST', { max: 6, wait_ms: 30_000 })).records.map((it) => it.receipt);
    await api(`${queue}/reject`, 'POST', { receipts: receipts.splice(0, 2) });
    await api(`${queue}/release`, 'POST', { receipts: receipts.splice(0, 1), delay_ms: HOUR_MS });
    return receipts;
}

/** Waits until a page shows `value` next to the term `name`.
 * @param {Page} page @param {string} name @param {RegExp} value */
const fact = (page, name, value) => page.locator(`dt:text-is("${name}") + dd`, { hasText: value }).waitFor();

/** Creates the queue `sorter`, which reads two topics, orders by key, and has five records that are three hours old, and the
 * queue `later`, whose only record is not due yet.
 * @param {string} base */
async function seedBacklog(base) {
    for (const topic of ['letters', 'parcels', 'returns', 'reminders']) await api(`${base}/v1/topics/${topic}`, 'PUT', { partitions: 1 });
    await api(`${base}/v1/queues/sorter`, 'PUT', { topics: ['letters', 'parcels'], order_by_key: true, dead_letter_topic: 'returns' });
    await api(`${base}/v1/queues/later`, 'PUT', { topics: ['reminders'], delay_ms: 2 * HOUR_MS });
    const old = (/** @type {number} */ length) => Array.from({ length }, () => ({ value: 'v', timestamp: Date.now() - 3 * HOUR_MS }));
    await api(`${base}/v1/topics/letters/records`, 'POST', { records: old(2) });
    await api(`${base}/v1/topics/parcels/records`, 'POST', { records: old(3) });
    await api(`${base}/v1/topics/reminders/records`, 'POST', { records: [{ value: 'v' }] });
}

/** @param {Page} page @param {string} base @param {Inspect} inspect */
async function shownWhereGroupsAre(page, base, inspect) {
    await page.goto(`${base}/#/overview`);
    const lagging = page.getByRole('region', { name: 'Lagging queues' });
    await lagging.getByRole('listitem').filter({ hasText: /sorter\s*5 ready records\s*3 h/ }).waitFor();
    assert.equal(await lagging.getByRole('link', { name: 'later' }).count(), 0);
    await inspect(page, 'overview with queues');

    await page.goto(`${base}/#/topics/letters/consumers`);
    await page.getByRole('row', { name: /^sorter 5 .*3 h$/ }).waitFor();
    assert.deepEqual(await page.getByRole('region', { name: 'Queues' }).getByRole('link').allInnerTexts(), ['sorter']);
    await inspect(page, 'consumers with queues');

    for (const [topic, losses] of Object.entries({
        letters: ['topic letters would lose 2 records', 'queue sorter would lose 2 unfinished jobs of topic letters'],
        reminders: ['topic reminders would lose 1 record', 'queue later would lose 1 unfinished job of topic reminders'],
        returns: ['queue sorter would lose its dead-letter topic returns'],
    })) {
        await page.goto(`${base}/#/topics/${topic}/settings`);
        await page.getByRole('heading', { name: topic }).waitFor();
        await button(page, 'Delete').click();
        const shown = page.getByRole('list', { name: 'Losses' }).getByRole('listitem');
        await shown.first().waitFor();
        assert.deepEqual(await shown.allInnerTexts(), losses);
        await inspect(page, `deletion of ${topic}`);
        await button(page, 'Cancel').click();
    }

    const addPartition = async (/** @type {string} */ topic) => {
        await page.goto(`${base}/#/topics/${topic}/settings`);
        await page.getByRole('heading', { name: topic }).waitFor();
        await button(page, 'Partitions and replicas …').click();
        // In Firefox, Playwright appends to a number field instead of replacing its text.
        for (const text of ['', '2']) await page.getByLabel('Partitions (can only increase)').fill(text);
        await button(page, 'Change').click();
    };
    await addPartition('reminders');
    await page.getByText('2 partitions', { exact: true }).waitFor();
    await addPartition('letters');
    await page.getByRole('alert').filter({ hasText: 'queue sorter is ordered by key' }).waitFor();
    await button(page, 'Cancel').click();
}

/** The page must be in the time zone UTC+9.
 * @param {Page} page @param {string} base @param {Inspect} inspect */
async function scheduling(page, base, inspect) {
    await page.goto(`${base}/#/queues/later`);
    await fact(page, 'Delivery delay', /^2 h$/);
    await fact(page, 'Oldest ready', /^–$/);

    const due = (Math.floor(Date.now() / HOUR_MS) + 24) * HOUR_MS;
    await page.goto(`${base}/#/topics/parcels`);
    await button(page, 'Produce').click();
    await page.getByLabel('Delivery time').fill(new Date(due + 9 * HOUR_MS).toISOString().slice(0, 16));
    await inspect(page, 'delivery time');
    await page.getByRole('dialog').getByRole('button', { name: 'Produce' }).click();
    await page.getByText('Appended to partition 0 at offset 3.').waitFor();
    const { records } = await api(`${base}/v1/topics/parcels/records`);
    assert.deepEqual(records[3].headers, [{ name: 'ottla-deliver-at', value: String(due) }]);
    await page.goto(`${base}/#/queues/sorter`);
    await fact(page, 'Delayed', /^1, of which 1 scheduled$/);
    await fact(page, 'Oldest ready', /^3 h$/);
}

/** @param {Page} page @param {string} base @param {Inspect} inspect */
async function deadRecords(page, base, inspect) {
    const queue = `${base}/v1/queues/printer`;
    await api(`${base}/v1/topics/prints`, 'PUT', { partitions: 1 });
    await api(queue, 'PUT', { topics: ['prints'], lock_ms: HOUR_MS });
    await api(`${base}/v1/topics/prints/records`, 'POST', { records: Array.from({ length: 52 }, (_, at) => ({ value: `print ${at}` })) });
    const { records } = await api(`${queue}/receive`, 'POST', { max: 52, wait_ms: 30_000 });
    await api(`${queue}/reject`, 'POST', { receipts: records.map((it) => it.receipt), reason: REASON });

    await page.goto(`${base}/#/queues/printer`);
    const links = page.getByRole('region', { name: 'Dead records' }).getByRole('link');
    await page.getByRole('row', { name: `prints-0 at 49 rejected: ${REASON}` }).waitFor();
    assert.equal(await links.count(), 50);
    assert.equal(await page.locator('main img').count(), 0);
    await inspect(page, 'dead records');
    await button(page, 'Next page').click();
    await links.getByText('prints-0 at 51').click();
    await page.locator('.detail').getByText('print 51').waitFor();
    await page.goBack();
    await button(page, 'Redrive prints-0 at 51').click();
    assert.deepEqual(await links.allInnerTexts(), ['prints-0 at 50', 'prints-0 at 51']);
    assert(await button(page, 'Next page').isDisabled());
    await button(page, 'Redrive').click();
    await links.getByText('prints-0 at 51').waitFor({ state: 'detached' });
    const again = await api(`${queue}/receive`, 'POST', { max: 52, wait_ms: 30_000 });
    assert.deepEqual(again.records.map((it) => it.offset), [51]);

    await button(page, 'Redrive prints-0 at 50').click();
    await api(`${queue}/redrive`, 'POST', { topic: 'prints', partition: 0, offset: 50 });
    await button(page, 'Redrive').click();
    await page.getByText('The record is no longer dead').waitFor();
    await button(page, 'Cancel').click();
    await button(page, 'First page').click();
    await links.getByText('prints-0 at 49').waitFor();
}

/** `accessible` checks the page that is currently shown. */
export async function queues(browser, ottla, accessible) {
    const { base, stop } = await startNode(ottla);
    const page = await browser.open({ timezoneId: 'Asia/Tokyo' });
    const queue = `${base}/v1/queues/${encodeURIComponent(NAME)}`;
    try {
        const locked = await seed(base, queue);
        await page.goto(`${base}/#/queues`);
        await page.getByRole('row', { name: `${NAME} jobs 4 3 1 2 0` }).waitFor();
        await accessible(page, 'queues');
        await page.getByRole('searchbox').fill('other');
        await page.getByText('No queue matches the filter.').waitFor();
        await page.getByRole('searchbox').fill('MAIL');
        await page.getByRole('link', { name: NAME }).click();

        await page.getByRole('heading', { name: NAME }).waitFor();
        await page.getByRole('row', { name: 'jobs-0 4 3 1 2 0' }).waitFor();
        await page.getByRole('row', { name: 'jobs-1 0 0 0 0 0' }).waitFor();
        await button(page, 'Redrive …').click();
        await button(page, 'Cancel').click();
        assert.equal((await api(queue)).counts.dead, 2);
        await button(page, 'Redrive …').click();
        await button(page, 'Redrive').click();
        await page.getByText('2 records will be delivered again.').waitFor();
        await button(page, 'Close').click();
        await page.getByRole('row', { name: 'jobs-0 6 3 1 0 0' }).waitFor();
        assert(await button(page, 'Redrive …').isDisabled());

        await api(`${base}/v1/topics/failed?accept_loss=true`, 'DELETE');
        await api(`${queue}/reject`, 'POST', { receipts: locked });
        await api(`${base}/v1/topics/jobs/partitions/0/trim?accept_loss=true`, 'POST', { offset: 1 });
        await page.getByText('3 dead letters cannot be written').waitFor();
        await page.getByText('removed 1 unprocessed record.').waitFor();
        await accessible(page, 'queue');

        await seedBacklog(base);
        await shownWhereGroupsAre(page, base, accessible);
        await scheduling(page, base, accessible);
        await deadRecords(page, base, accessible);
    } finally {
        await page.context().close();
        await stop();
    }
    console.log('console: queues (counted, scheduled, redriven, and shown wherever groups are)');
}
