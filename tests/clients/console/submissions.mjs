// Tests that a submission happens once, however often it is clicked or retried. test.mjs runs them.

import assert from 'node:assert/strict';
import { api } from './browser.mjs';
import { onOneNode } from './node.mjs';
import { button, createTopic, field, loseResponse } from './steps.mjs';

/** @typedef {import('playwright-core').Page} Page */

/** @param {Page} page @param {string} base */
async function repeatedClicksProduceOneRecord(page, base) {
    const topic = await createTopic(base, 'clicked');
    const dialog = page.getByRole('dialog');
    await page.goto(`${base}/#/topics/clicked`);
    await button(page, 'Produce').click();
    await field(page, 'Value').fill('once');
    const submitTwice = () => dialog.locator('form').evaluate((form) => void [1, 2].forEach(() => form.requestSubmit()));
    await submitTwice();
    await page.getByText('at offset 0.').waitFor();
    // The second click of a double click can come after the response.
    assert(await button(dialog, 'Produce').isDisabled());
    await submitTwice();

    await button(dialog, 'Send another copy …').click();
    await button(dialog, 'Produce').dblclick();
    await page.getByText('at offset 1.').waitFor();
    await field(page, 'Value').fill('edited');
    await button(dialog, 'Produce').click();
    await page.getByText('at offset 2.').waitFor();
    assert.deepEqual((await topic.read()).map((it) => it.value), ['once', 'once', 'edited']);
}

/** @param {Page} page @param {string} base */
async function aRetryAfterALostResponseStoresNothing(page, base) {
    const topic = await createTopic(base, 'retried');
    await page.goto(`${base}/#/topics/retried`);
    await button(page, 'Produce').click();
    await page.getByLabel('Delivery time').fill('in 2 h');
    const produce = async (/** @type {string} */ value) => {
        await field(page, 'Value').fill(value);
        await button(page.getByRole('dialog'), 'Produce').click();
    };
    await loseResponse(page, '/records');
    await produce('first');
    await page.getByText('may or may not').waitFor();
    await produce('second');
    await page.getByText('at offset 1.').waitFor();
    await produce('first');
    await page.getByText('at offset 0.').waitFor();
    assert.deepEqual((await topic.read()).map((it) => it.value), ['first', 'second']);
}

/** @param {Page} page @param {string} base */
async function aRefusedRetryMentionsTheFirstAttempt(page, base) {
    await api(`${base}/subjects/notes/versions`, 'POST', { schema: '"int"' });
    await page.goto(`${base}/#/schemas/notes`);
    await button(page, 'Delete subject …').click();
    await loseResponse(page, 'subjects/notes');
    await button(page.getByRole('dialog'), 'Delete').click();
    await page.getByText('may or may not').waitFor();
    await button(page.getByRole('dialog'), 'Delete').click();
    await page.getByText('The outcome of an earlier attempt is unknown').waitFor();
}

/** A second redrive would deliver the jobs that have died again in between.
 * @param {Page} page @param {string} base */
async function aRedriveIsNotRetriedAfterALostResponse(page, base) {
    await createTopic(base, 'jobs');
    const queue = `${base}/v1/queues/jobs`;
    await api(queue, 'PUT', { topics: ['jobs'] });
    await api(`${base}/v1/topics/jobs/records`, 'POST', { records: [{ value: 'job' }] });
    const reject = async () => {
        const { records } = await api(`${queue}/receive`, 'POST', { wait_ms: 30_000 });
        await api(`${queue}/reject`, 'POST', { receipts: [records[0].receipt] });
    };
    await reject();
    await page.goto(`${base}/#/queues/jobs`);
    await button(page, 'Redrive …').click();
    await loseResponse(page, '/redrive');
    const dialog = page.getByRole('dialog');
    await button(dialog, 'Redrive').click();
    await page.getByText('Close the dialog and check').waitFor();
    await reject();
    await dialog.locator('form').evaluate((form) => form.requestSubmit());
    assert(await button(dialog, 'Redrive').isDisabled());
    assert.equal((await api(queue)).counts.dead, 1);
}

/** @param {any} browser @param {string} ottla */
export async function submissions(browser, ottla) {
    await onOneNode(browser, ottla, [
        repeatedClicksProduceOneRecord,
        aRetryAfterALostResponseStoresNothing,
        aRefusedRetryMentionsTheFirstAttempt,
        aRedriveIsNotRetriedAfterALostResponse,
    ]);
    console.log('console: submissions (happen once)');
}
