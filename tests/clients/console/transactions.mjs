// Tests of the Transactions page, and of the record browser on partitions with transactions. test.mjs runs them.

import assert from 'node:assert/strict';
import kafkajs from 'kafkajs';
import { api } from './browser.mjs';
import { startNode } from './node.mjs';

/** An id with markup and with the characters that have a meaning in URLs. */
const ID = '<b>shop</b>/1?a#b %';
/** Together with `ID`, these fill more than one page. */
const IDLE_IDS = Array.from({ length: 100 }, (_, index) => `idle-${String(index).padStart(3, '0')}`);

const button = (page, name) => page.getByRole('button', { name, exact: true });

/** Waits until the page lists exactly the records with these offsets. */
async function expectOffsets(page, offsets) {
    await page.waitForFunction((expected) => {
        const rows = [...globalThis.document.querySelectorAll('button[aria-label^="Record "]')];
        return rows.map((row) => row.getAttribute('aria-label').split(' ')[1]).join() === expected;
    }, offsets.join());
}

/** Begins a transaction with `count` records, and returns it with the offset of its first record. */
async function begin(producer, count) {
    const transaction = await producer.transaction();
    const messages = Array.from({ length: count }, () => ({ value: 'v' }));
    const [{ baseOffset }] = await transaction.send({ topic: 'orders', messages });
    return [transaction, Number(baseOffset)];
}

async function recordsWithGaps(page, base, producer) {
    const visible = [];
    for (const [count, end] of [[700, 'abort'], [2, 'commit'], [3000, 'abort'], [1, 'commit'], [900, 'abort']]) {
        const [transaction, first] = await begin(producer, count);
        await transaction[end]();
        if (end === 'commit') visible.push(...Array.from({ length: count }, (_, index) => first + index));
    }
    const [open] = await begin(producer, 4);
    const { offsets } = await api(`${base}/v1/topics/orders/records`, 'POST', { records: [{ value: 'behind' }] });

    await page.goto(`${base}/#/topics/orders/records`);
    await expectOffsets(page, visible.toReversed());
    await page.getByText('The newest records (5 offsets) are withheld').waitFor();
    assert((await button(page, 'Earlier').isDisabled()) && (await button(page, 'Later').isDisabled()));
    for (const [from, direction, expected] of [['latest', 'Earlier', visible.toReversed()], ['earliest', 'Later', visible]]) {
        await page.goto(`${base}/#/topics/orders/records?from=${from}&limit=1`);
        for (const [index, offset] of expected.entries()) {
            if (index > 0) await button(page, direction).click();
            await expectOffsets(page, [offset]);
        }
    }
    return { open, afterAbort: [...visible, offsets[0].offset] };
}

/** Checks that each view which the open transaction limits names it. The last one stays open. */
async function limitedViews(page, base) {
    await api(`${base}/v1/queues/jobs`, 'PUT', { topics: ['orders'] });
    await api(`${base}/v1/groups/billing/offsets`, 'PUT', { offsets: [{ topic: 'orders', partition: 0, offset: 0 }] });
    for (const [view, text] of [
        ['queues/jobs', 'Order by key'],
        ['groups/billing', 'This group has no active members.'],
        ['topics/orders/records?from=search&contains=behind', 'the withheld records were not searched'],
        ['queues', 'jobs'],
        ['topics/orders/records?from=live', 'Live tail'],
    ]) {
        await page.goto(`${base}/#/${view}`);
        await page.getByText(text).first().waitFor();
        await page.locator('.notice', { hasText: `until the active transaction of ${ID} ends` }).waitFor();
    }
}

/** `replace` ends the open transaction and begins another one. */
async function listAndAbort(page, base, accessible, replace) {
    const ids = page.getByRole('region', { name: 'Transactional ids' }).getByRole('link');
    await page.getByRole('link', { name: 'active transaction' }).click();
    await page.getByRole('link', { name: ID }).waitFor();
    assert.deepEqual(await ids.allInnerTexts(), [ID]);
    await page.getByLabel('State').selectOption('All');
    await page.getByRole('link', { name: 'idle-000' }).waitFor();
    await accessible(page, 'transactions');
    await button(page, 'Next page').click();
    await page.getByRole('link', { name: 'idle-099' }).waitFor();
    assert.deepEqual([await ids.count(), await button(page, 'Next page').isDisabled()], [1, true]);
    await page.getByRole('searchbox').fill('<b>');
    await page.getByRole('link', { name: ID }).click();

    await page.getByRole('heading', { name: ID }).waitFor();
    await page.getByRole('row', { name: 'orders 0' }).waitFor();
    await accessible(page, 'transaction');
    await button(page, 'Abort …').click();
    await button(page, 'Cancel').click();
    await button(page, 'Abort …').click();
    await replace();
    // The page has the newer transaction by now, but the dialog is still about the older one.
    const { started_at_ms: startedAt } = await api(`${base}/v1/transactions/${encodeURIComponent(ID)}`);
    await page.waitForResponse(async (response) => (await response.text()).includes(`"started_at_ms":${startedAt}`));
    await button(page, 'Abort transaction').click();
    await page.getByRole('dialog').getByRole('alert').waitFor();
    await button(page, 'Cancel').click();
    assert.equal((await api(`${base}/v1/transactions/${encodeURIComponent(ID)}`)).state, 'open');
    await button(page, 'Abort …').click();
    await button(page, 'Abort transaction').click();
    await page.getByText('aborted', { exact: true }).waitFor();
    assert.equal(await button(page, 'Abort …').count(), 0);
}

/** `accessible` checks the page that is currently shown. */
export async function transactions(browser, ottla, accessible) {
    const { base, stop } = await startNode(ottla);
    const page = await browser.open();
    const errorsBefore = browser.errors.length;
    const producers = [];
    try {
        await api(`${base}/v1/topics/orders`, 'PUT', { partitions: 1 });
        const brokers = Object.values((await api(`${base}/v1/cluster`)).brokers[0].kafka);
        const kafka = new kafkajs.Kafka({ brokers, logLevel: kafkajs.logLevel.NOTHING, retry: { initialRetryTime: 20, retries: 12 } });
        for (const transactionalId of [...IDLE_IDS, ID]) {
            const producer = kafka.producer({ transactionalId, transactionTimeout: 900_000, maxInFlightRequests: 1 });
            producers.push(producer);
            await producer.connect();
            // This registers the id. Without records, the broker has no open transaction.
            if (transactionalId !== ID) await producer.transaction();
        }
        const { open, afterAbort } = await recordsWithGaps(page, base, producers.at(-1));
        await limitedViews(page, base);
        await listAndAbort(page, base, accessible, async () => {
            await open.abort();
            await begin(producers.at(-1), 1);
        });
        await page.goto(`${base}/#/topics/orders/records?from=earliest`);
        await expectOffsets(page, afterAbort);
    } finally {
        await page.context().close();
        await Promise.all(producers.map((producer) => producer.disconnect()));
        await stop();
    }
    // The browser logs the refused abort.
    browser.errors.push(...browser.errors.splice(errorsBefore).filter((error) => !error.includes('status of 409')));
    console.log('console: transactions (listed, aborted, and their gaps skipped)');
}
