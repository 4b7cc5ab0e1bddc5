// Tests of the predicted effects of failures. test.mjs runs them.

/** Checks the predictions for three healthy brokers.
 * @param {import('playwright-core').Page} page @param {string} base */
export async function whatIf(page, base) {
    await page.goto(`${base}/#/brokers`);
    const failures = page.getByRole('region', { name: 'Failures' });
    await failures.getByRole('row', { name: /^Broker 3 continues none none \d+ waits no spare broker/ }).waitFor();
    for (const name of ['Broker 1', 'Broker 2']) await page.getByRole('checkbox', { name }).check();
    await failures.getByRole('row', { name: /^Brokers 1, 2 stops \d+ .* none 0 needs recovery/ }).waitFor();
    console.log('console: what if (one broker may fail, but not two)');
}
