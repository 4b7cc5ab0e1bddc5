// Tests the Keys tab of a topic. test.mjs runs it.

import assert from 'node:assert/strict';
import { api } from './browser.mjs';
import { startNode } from './node.mjs';

/** A key that is markup, and that a browser would rewrite in a path. */
const KEY = '../<b>ada</b>%2F';
const MARKUP = '<img src=x onerror=alert(1)>';

export async function keyLookup(browser, ottla, inspect) {
    const { base, stop } = await startNode(ottla);
    const page = await browser.open();
    const topic = `${base}/v1/topics/accounts`;
    const produce = (...records) => api(`${topic}/records`, 'POST', { records: records.map(([key, value]) => ({ key, value })) });
    const [dialog, latest] = [page.getByRole('dialog'), page.getByRole('region', { name: 'Latest value' })];
    const click = (name, place = page) => place.getByRole('button', { name, exact: true }).click();
    const listed = async () => (await page.locator('td.value').allInnerTexts()).map((text) => text.trim());
    const save = async (value) => {
        await click('Set value');
        await dialog.locator('textarea').fill(value);
        await click('Save', dialog);
    };
    try {
        await api(topic, 'PUT', { partitions: 3 });
        await produce(['bob', 'other']);
        await page.goto(`${base}/#/topics/accounts/keys`);
        await page.getByLabel('Key', { exact: true }).fill(KEY);
        await click('Look up');
        await latest.getByText('This key has no value').waitFor();
        await save(MARKUP);
        await latest.getByText(MARKUP).waitFor();
        assert.equal(await page.locator('main img, main b').count(), 0, 'a key or a value became markup');
        await inspect(page, 'keys');

        // Neither a put nor a delete may replace a record that the page has not shown.
        const remove = async () => {
            await click('Delete key', latest);
            await click('Delete key', dialog);
        };
        for (const [unseen, write] of [['second', () => save('refused')], ['third', remove]]) {
            await produce([KEY, unseen]);
            await write();
            await dialog.getByText('The key has changed').waitFor();
            await click('Cancel', dialog);
            await latest.getByText(unseen).waitFor();
        }
        await remove();
        await latest.getByText('This key has no value').waitFor();
        assert.deepEqual(await listed(), ['null', 'third', 'second', MARKUP]);

        await Promise.all([page.waitForResponse(/follow=true/), click('Follow')]);
        await produce(['bob', 'other'], [KEY, 'live']);
        await page.locator('td.value', { hasText: 'live' }).waitFor();
        assert.deepEqual(await listed(), ['live']);

        await produce(...Array.from({ length: 50 }, (_, n) => [KEY, `entry ${n}`]));
        await click('Follow');
        await click('Load earlier records');
        await page.locator('td.value', { hasText: MARKUP }).waitFor();
        assert.equal((await listed()).length, 55);
    } finally {
        await page.context().close();
        await stop();
    }
    browser.errors.splice(0, Infinity, ...browser.errors.filter((error) => !error.includes('status of 412')));
    console.log('console: key lookup (shows, follows and conditionally changes a key)');
}
