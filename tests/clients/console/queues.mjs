// Tests of the Queues page. test.mjs runs them.

import assert from 'node:assert/strict';
import { api } from './browser.mjs';
import { startNode } from './node.mjs';

/** A name with markup and with the characters that have a meaning in URLs. */
const NAME = '<b>mail</b>/1?a#b %';
const HOUR_MS = 3_600_000;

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

/** `accessible` checks the page that is currently shown. */
export async function queues(browser, ottla, accessible) {
    const { base, stop } = await startNode(ottla);
    const page = await browser.open();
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

        await api(`${base}/v1/topics/failed`, 'DELETE');
        await api(`${queue}/reject`, 'POST', { receipts: locked });
        await api(`${base}/v1/topics/jobs/partitions/0/trim`, 'POST', { offset: 1 });
        await page.getByText('3 dead letters cannot be written').waitFor();
        await page.getByText('removed 1 unprocessed record.').waitFor();
        await accessible(page, 'queue');
    } finally {
        await page.context().close();
        await stop();
    }
    console.log('console: queues (counted, redriven, and their problems shown)');
}
