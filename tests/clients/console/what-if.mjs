// Tests of the predicted effects of failures. test.mjs runs them.

import assert from 'node:assert/strict';
import { api } from './browser.mjs';

/** Checks the predictions for three healthy brokers, and closes the page.
 * @param {import('playwright-core').Page} page @param {string} base */
export async function whatIf(page, base) {
    await page.goto(`${base}/#/brokers`);
    const failures = page.getByRole('region', { name: 'Failures' });
    await failures.getByRole('row', { name: /^Broker \d continues none none \d+ waits no spare broker/ }).first().waitFor();
    await failures.getByRole('row', { name: /^Broker \d continues 1 strange-0 1 strange-0/ }).waitFor();
    for (const name of ['Broker 1', 'Broker 2']) await page.getByRole('checkbox', { name }).check();
    await failures.getByRole('row', { name: /^Brokers 1, 2 stops \d+ orders-0, .* 0 needs recovery/ }).waitFor();
    await page.context().close();
    console.log('console: what if (one broker may fail, but not two)');
}

/** Checks that no open view still calls it safe to stop a broker once another one has failed.
 * @param {{ open: () => Promise<import('playwright-core').Page> }} browser @param {string} base @param {number} id a broker that survives
 * @param {() => Promise<void>} failAnother */
export async function renewedVerdicts(browser, base, id, failAnother) {
    const pages = [await browser.open(), await browser.open(), await browser.open()];
    const [predicting, renewing, stalled] = pages;
    for (const page of pages) await page.goto(`${base}/#/brokers`);
    const prediction = (/** @type {string} */ metadata) => predicting.getByRole('row', { name: new RegExp(`^Broker ${id} ${metadata}`) });
    await prediction('continues').waitFor();
    for (const page of [renewing, stalled]) {
        await page.getByRole('region', { name: `Broker ${id}` }).getByRole('button', { name: 'Drain …' }).click();
        await page.getByText('The broker can be stopped now').waitFor();
    }
    // The next renewal gets no response, so only the check on submission can notice the failure.
    await new Promise((resolve) => stalled.route('**/safe-to-stop', resolve, { times: 1 }));

    await failAnother();
    await predicting.getByText('unreachable', { exact: true }).waitFor();
    assert.equal(await prediction('continues').count(), 0, 'a prediction outlived a broker');
    await prediction('stops').waitFor();
    await renewing.getByText('The broker cannot be stopped yet').waitFor();
    await stalled.getByText('The broker can be stopped now').waitFor();
    await stalled.getByRole('button', { name: 'Drain', exact: true }).click();
    await stalled.getByRole('alert').filter({ hasText: 'Nothing was changed' }).waitFor();
    await stalled.getByText('The broker cannot be stopped yet').waitFor();
    assert.equal((await api(`${base}/v1/cluster`)).brokers.find((broker) => broker.id === id).state, 'active');
    for (const page of pages) await page.context().close();
    console.log('console: verdicts (renewed while they are shown, and checked on submission)');
}
