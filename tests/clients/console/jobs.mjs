// Tests the scheduled jobs and the charts of a queue, and the warnings before jobs are lost. test.mjs runs them.

import assert from 'node:assert/strict';
import { api } from './browser.mjs';
import { startNode } from './node.mjs';
import { alterResponse } from './steps.mjs';

/** @typedef {import('playwright-core').Page} Page
 * @typedef {(page: Page, name: string) => Promise<void>} Inspect checks the page that is currently shown */

const HOUR_MS = 3_600_000;
/** The earliest delivery time, which is that of the last job. */
const DUE = (Math.floor(Date.now() / HOUR_MS) + 50) * HOUR_MS;
/** That time as the page shows it in UTC+9. */
const DUE_TEXT = `${new Date(DUE + 9 * HOUR_MS).toISOString().slice(0, 19).replace('T', ' ')} (in 2 days)`;
const JOBS = 60;
/** The key of the first three jobs. It has markup and the characters that have a meaning in URLs. */
const KEY = '<b>a&b</b> #?%+';

const button = (page, name) => page.getByRole('button', { name, exact: true });
const scheduled = async (base) => (await api(`${base}/v1/queues/mailer`)).scheduled;

/** @param {string} base */
async function seed(base) {
    await api(`${base}/v1/topics/mails`, 'PUT', { partitions: 1 });
    await api(`${base}/v1/queues/mailer`, 'PUT', { topics: ['mails'], lock_ms: HOUR_MS });
    const job = (_, at) => ({ key: at < 3 ? KEY : `user-${at}`, value: 'v', deliver_at: DUE + (JOBS - 1 - at) * 60_000 });
    await api(`${base}/v1/topics/mails/records`, 'POST', { records: Array.from({ length: JOBS }, job) });
}

/** Opens a dialog, confirms it, and waits for its report.
 * @param {Page} page @param {string} opener @param {string} action @param {'status' | 'alert'} role @param {string} report
 * @param {() => Promise<unknown>} [meanwhile] runs while the dialog waits for the confirmation */
async function act(page, opener, action, role, report, meanwhile) {
    await button(page, opener).click();
    await meanwhile?.();
    await button(page, action).click();
    await page.getByRole(role).filter({ hasText: report }).waitFor();
    await button(page, 'Close').click();
}

/** @param {Page} page @param {string} base @param {Inspect} inspect */
async function listAndChange(page, base, inspect) {
    const queue = `${base}/v1/queues/mailer`;
    const receive = async () => (await api(`${queue}/receive`, 'POST', { max: JOBS, wait_ms: 30_000 })).records;
    const links = page.getByRole('region', { name: 'Scheduled jobs' }).getByRole('link');
    await page.goto(`${base}/#/queues/mailer`);
    await page.locator('dt:text-is("Next due") + dd', { hasText: DUE_TEXT }).waitFor();
    await page.getByRole('row', { name: `mails-0 at 59 ${DUE_TEXT} user-59` }).waitFor();
    assert.deepEqual(await links.allInnerTexts(), Array.from({ length: 50 }, (_, at) => `mails-0 at ${59 - at}`));
    await button(page, 'Later jobs').click();
    await links.getByText('mails-0 at 0').waitFor();
    assert.equal(await links.count(), 10);
    assert(await button(page, 'Later jobs').isDisabled());
    await button(page, 'First jobs').click();

    await act(page, 'Cancel mails-0 at 59', 'Cancel this job', 'status', 'The job is cancelled', async () => {
        await inspect(page, 'cancellation');
        assert.equal(await scheduled(base), JOBS);
    });
    await links.getByText('mails-0 at 59').waitFor({ state: 'detached' });
    await act(page, 'Run now: mails-0 at 58', 'Run this job now', 'status', 'The job is ready');
    const [first, ...others] = await receive();
    assert.deepEqual([first.offset, others], [58, []]);
    await act(page, 'Cancel mails-0 at 57', 'Cancel this job', 'alert', 'already taken it for delivery', async () => {
        await api(`${queue}/scheduled/run`, 'POST', { key: 'user-57' });
        await api(`${queue}/reject`, 'POST', { receipts: (await receive()).map((it) => it.receipt) });
    });
    await api(`${queue}/ack`, 'POST', { receipts: [first.receipt] });

    await page.getByLabel('Exact key').fill(KEY);
    await button(page, 'Find').click();
    await links.getByText('mails-0 at 0').waitFor();
    assert.equal(await links.count(), 3);
    assert.equal(await page.locator('main td b').count(), 0, 'a key became markup');
    for (const name of ['Acknowledged', 'Dead']) {
        await page.getByRole('img', { name: new RegExp(`^${name} per second .* peak (?!0$)`) }).waitFor();
    }
    await page.getByRole('img', { name: /^Backlog .* peak 60$/ }).waitFor();
    await inspect(page, 'scheduled jobs');

    const withUnknownResult = async (response) => {
        const { results } = await response.json();
        results[0].status = 'unknown';
        return Response.json({ results });
    };
    await alterResponse(page, '/scheduled/cancel', withUnknownResult);
    await button(page, 'Cancel all with this key …').click();
    await button(page, 'Cancel these jobs').click();
    await page.getByRole('alert').filter({ hasText: /1 job is in an unknown state.*2 jobs: each is cancelled/ }).waitFor();
    await button(page, 'Cancel these jobs').click();
    await page.getByRole('status').filter({ hasText: '3 jobs: each is cancelled' }).waitFor();
    await button(page, 'Close').click();
    await page.getByText('No scheduled job has this key.').waitFor();
    assert.equal(await scheduled(base), JOBS - 6);
}

/** Checks that a reset, a pause and an unavailable partition leave gaps instead of false rates.
 * @param {Page} page */
async function gapsInRates(page) {
    const rates = await page.evaluate(async () => {
        const { ratesOf, withSample } = await import('/console/pages/queue-charts.js');
        const answers = [[0, 10], [2, 20], [4, 0], [6, 2], [60, 9], [62, 5, 1], [64, 9], [66, 9]];
        const add = (samples, [seconds, total, unavailable]) =>
            withSample(samples, { counts: { dead_total: total }, unavailable_partitions: unavailable }, 1000 * seconds);
        return ratesOf(answers.reduce(add, []), 'dead_total').map((it) => it.value);
    });
    assert.deepEqual(rates, [5, null, 1, null, null, null, null, 0]);
}

/** @param {Page} page @param {string} base @param {Inspect} inspect */
async function warnings(page, base, inspect) {
    const retention = async () => (await api(`${base}/v1/topics/mails`)).config.find((it) => it.name === 'retention.ms').value;
    const set = async (/** @type {number} */ ms) => {
        await page.getByLabel('Value (default').fill(String(ms));
        await button(page, 'Set').click();
    };
    await page.goto(`${base}/#/topics/mails/settings`);
    await button(page, 'Delete').click();
    await page.getByText('queue mailer would lose 54 scheduled jobs of topic mails').waitFor();
    await button(page, 'Cancel').click();

    await button(page, 'Change retention.ms').click();
    await set(100 * HOUR_MS);
    await page.getByRole('dialog').waitFor({ state: 'detached' });
    await button(page, 'Change retention.ms').click();
    await set(HOUR_MS);
    await page.getByText('queue mailer would lose 54 scheduled jobs of topic mails').waitFor();
    await inspect(page, 'jobs at risk');
    assert(await button(page, 'Set').isDisabled());
    assert.equal(await retention(), String(100 * HOUR_MS));
    await page.getByLabel('to confirm').fill('mails');
    await button(page, 'Set').click();
    await page.getByRole('dialog').waitFor({ state: 'detached' });
    assert.equal(await retention(), String(HOUR_MS));
}

/** @param {Page} page @param {string} base @param {Inspect} inspect */
async function copies(page, base, inspect) {
    const topic = `${base}/v1/topics/copies`;
    await api(topic, 'PUT', { partitions: 1 });
    await api(`${topic}/records`, 'POST', { records: [{ value: 'v', headers: { source: 'app' }, deliver_at: DUE }] });
    await page.goto(`${base}/#/topics/copies`);
    await button(page, 'Record 0 of partition 0').click();
    await page.locator('.headers').getByText(DUE_TEXT).waitFor();
    await inspect(page, 'scheduled record');
    await button(page, 'Produce it again …').click();
    await page.getByText(`The original’s delivery time is ${DUE_TEXT}. The copy has none`).waitFor();
    await inspect(page, 'copy of a scheduled record');
    await button(page.getByRole('dialog'), 'Produce').click();
    await page.getByText('at offset 1.').waitFor();
    await button(page, 'Use the original’s time').click();
    await button(page.getByRole('dialog'), 'Produce').click();
    await page.getByText('at offset 2.').waitFor();
    await button(page, 'Close').click();
    const { records } = await api(`${topic}/records`);
    assert.deepEqual(records[1].headers, [{ name: 'source', value: 'app' }]);
    assert.deepEqual(records[2].headers, records[0].headers);
}

/** @param {Page} page @param {string} base */
async function lowerFeatureLevel(page, base) {
    await page.route('**/scheduled?*', (route) => route.fulfill({ status: 409, json: { message: 'the request was refused' } }));
    await page.goto(`${base}/#/queues/mailer`);
    await page.getByText('The scheduled jobs cannot be listed: the request was refused').waitFor();
    assert.equal(await page.getByRole('alert').count(), 0);
}

/** @param {{ open: (options: object) => Promise<Page>, errors: string[] }} browser @param {string} ottla @param {Inspect} inspect */
export async function scheduledJobs(browser, ottla, inspect) {
    const { base, stop } = await startNode(ottla);
    const page = await browser.open({ timezoneId: 'Asia/Tokyo' });
    const errorsBefore = browser.errors.length;
    try {
        await seed(base);
        await copies(page, base, inspect);
        await listAndChange(page, base, inspect);
        await gapsInRates(page);
        await warnings(page, base, inspect);
        await lowerFeatureLevel(page, base);
    } finally {
        await page.context().close();
        await stop();
    }
    // The browser logs the refusals that the test has made up.
    browser.errors.push(...browser.errors.splice(errorsBefore).filter((error) => !error.includes('status of 409')));
    console.log('console: scheduled jobs (listed, cancelled, run, plotted, and named before they are lost)');
}
