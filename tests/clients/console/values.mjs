// Tests that a value that the console prints is accepted wherever it asks for that kind of value. test.mjs runs them.

import assert from 'node:assert/strict';
import { api } from './browser.mjs';
import { onOneNode } from './node.mjs';
import { button, createTopic, field, listedOffsets } from './steps.mjs';

/** @typedef {import('playwright-core').Page} Page */

/** A zone with an offset and with daylight saving time. */
const TIME_ZONE = 'Europe/Berlin';
const NOON = Date.parse('2026-03-04T11:00:00.250Z');

/** @param {Page} page @param {string} base */
async function whatIsPrintedIsReadBack(page, base) {
    await page.goto(`${base}/#/api`);
    const read = (/** @type {string} */ name, /** @type {string} */ text) =>
        page.evaluate(async ([name, text]) => {
            const input = await import('./console/input.js');
            const { value, error } = input.tryRead(input[name], text);
            return error?.message ?? value;
        }, [name, text]);
    const print = (/** @type {string} */ name, /** @type {number} */ value) =>
        page.evaluate(async ([name, value]) => ({ ...(await import('./console/format.js')), ...(await import('./console/delivery-time.js')) })[name](value), [name, value]);
    for (const [printer, reader, values] of [
        ['time', 'readTime', [NOON, 1]],
        ['due', 'readTime', [NOON, NOON - 250]],
        ['duration', 'readDuration', [0, 250, 90_000, 86_400_000, 1200 * 86_400_000 + 3_661_001]],
        ['size', 'readSize', [0, 1023, 1536, 2 ** 30, 2 ** 50]],
        ['count', 'readCount', [0, -1234, 2 ** 53 - 1]],
    ]) {
        for (const value of values) assert.equal(await read(reader, await print(printer, value)), value, `${printer} of ${value}`);
    }
    for (const text of [` ${NOON} `, `2026-03-04T11:00:00.250Z (${NOON})`, '2026-03-04 11:00:00.25 UTC', '2026-03-04T16:30:00.250+0530']) {
        assert.equal(await read('readTime', text), NOON, text);
    }
    assert.equal(await read('readTime', '20270104'), Date.parse('2027-01-04T00:00+01:00'));
    assert.match(await print('time', await read('readTime', '8:30')), /08:30:00\.000$/);
    for (const [reader, text, cause] of [
        ['readTime', '1799000000', /seconds/],
        ['readTime', '2027-02-30', /does not exist/],
        ['readTime', '2027-03-28 02:30', /does not exist/],
        ['readTime', '2027', /not a time/],
        ['readDuration', '7', /with a unit/],
        ['readDuration', '1,5 h', /not a duration/],
        ['readDuration', '2 months', /not a duration/],
        ['readSize', '1 constructor', /not a size/],
        ['readCount', '1,23', /whole number/],
    ]) {
        assert.match(await read(reader, text), cause);
    }
}

/** @param {Page} page @param {string} base */
async function aListedTimeIsAcceptedInEveryTimeField(page, base) {
    const topic = await createTopic(base, 'timed');
    await topic.append(...[-1, 0, 1].map((step) => ({ timestamp: NOON + step, value: `{"order":{"step":${step}}}` })));
    await api(`${base}/v1/groups/readers/reset`, 'POST', { to: 'earliest', topics: ['timed'] });
    await page.goto(`${base}/#/topics/timed`);
    const listed = await page.getByRole('cell', { name: /\.250$/ }).innerText();

    await page.getByLabel('Start at').selectOption('time');
    await field(page, 'Time').fill(listed);
    await page.getByText(/^2 records;/).waitFor();
    assert.deepEqual(await listedOffsets(page), [1, 2]);

    await button(page, 'Filters').click();
    await field(page, 'From time').fill('yesterday');
    await button(page, 'Search').click();
    await page.getByText('“yesterday” is not a time').waitFor();
    await field(page, 'From time').fill(listed);
    await button(page, 'Search').click();
    await page.getByText(/^2 found/).waitFor();
    await field(page, 'JSON field is').fill('order.step: 1');
    await button(page, 'Search').click();
    await page.getByText(/^1 found/).waitFor();
    assert.deepEqual(await listedOffsets(page), [2]);

    await button(page, 'Produce').click();
    await page.getByLabel('Delivery time').fill(listed);
    await button(page.getByRole('dialog'), 'Produce').click();
    await button(page, 'Close').click();
    assert.equal((await topic.read())[3].headers[0].value, String(NOON));

    await page.goto(`${base}/#/groups/readers`);
    await button(page, 'Reset …').click();
    await page.getByLabel('Reset to').selectOption('timestamp');
    await field(page, 'Time').fill(listed);
    await page.getByRole('row', { name: 'timed/0 0 1' }).waitFor();
}

/** @param {Page} page @param {string} base */
async function settingsTakeDurationsAndSizes(page, base) {
    const setting = async (/** @type {string} */ name) => (await api(`${base}/v1/topics/sized`)).config.find((it) => it.name === name).value;
    await page.goto(`${base}/#/topics`);
    await button(page, 'New topic').click();
    await field(page, 'Name').fill(' sized ');
    await field(page, 'Retention').fill('1 day 12 h');
    await page.getByLabel('compaction').check();
    await button(page, 'Create').click();
    await page.getByRole('link', { name: 'Settings' }).click();
    // Without `delete`, the retention would have no effect.
    assert.deepEqual([await setting('cleanup.policy'), await setting('retention.ms')], ['compact,delete', '129600000']);
    await page.getByRole('row', { name: 'retention.ms 129600000 1 day 12 h' }).waitFor();
    for (const [name, text, value] of [['segment.ms', '2 days', '172800000'], ['max.message.bytes', '1.5 MiB', '1572864'], ['flush.messages', '20,000', '20000']]) {
        await button(page, `Change ${name}`).click();
        await page.getByRole('dialog').getByRole('textbox').fill(text);
        await button(page, 'Set').click();
        await page.getByRole('dialog').waitFor({ state: 'detached' });
        assert.equal(await setting(name), value);
    }
}

/** Uses a secured cluster, whose login dialog `page` shows.
 * @param {Page} page @param {string} base @param {string} password the administrator's */
export async function pastedNamesAndTokens(page, base, password) {
    const dialog = page.getByRole('dialog');
    const asAdmin = async (/** @type {string} */ method, /** @type {string} */ path, /** @type {unknown} */ data = undefined) =>
        (await page.request.fetch(`${base}/v1/${path}`, { method, data, headers: { authorization: `Basic ${btoa(`admin:${password}`)}` } })).json();
    const { token } = await asAdmin('POST', 'users/admin/tokens', { name: 'pasted' });
    const logIn = async (/** @type {string} */ user, /** @type {string} */ secret) => {
        await dialog.getByLabel('User').fill(user);
        await dialog.getByLabel('Password').fill(secret);
        await button(dialog, 'Log in').click();
    };
    for (const [user, secret, cause] of [['', password, 'Enter both'], ['', `${token.slice(0, 12)}…`, 'cannot contain “…”'], ['nobody', token, 'leave the user empty']]) {
        await logIn(user, secret);
        await dialog.getByText(cause).waitFor();
    }
    for (const [user, secret] of [[token, ''], ['', ` "Bearer ${token}" `]]) {
        await logIn(user, secret);
        await button(page, 'Log out').click();
    }
    await logIn('', token);

    await page.getByRole('link', { name: 'Security' }).click();
    await button(page, 'New user …').click();
    await field(page, 'Name').fill('pasted ');
    await page.getByLabel('New password').fill(password);
    await button(dialog, 'Create').click();
    await button(page, 'New ACL …').click();
    await page.getByLabel('Principal').fill('pasted ');
    await field(page, 'Host').fill('anywhere');
    await field(page, 'Resource name').fill('orders-*');
    await button(dialog, 'Add').click();
    await dialog.waitFor({ state: 'detached' });
    assert((await asAdmin('GET', 'users')).users.some((it) => it.name === 'pasted'));
    const { host, name, is_prefix: isPrefix } = (await asAdmin('GET', 'acls')).rules.find((it) => it.principal === 'User:pasted');
    assert.deepEqual([host, name, isPrefix], ['*', 'orders-', true]);
    await button(page, 'Log out').click();
    await page.getByRole('dialog', { name: 'Log in' }).waitFor();
    console.log('console: pasted names and tokens (are understood, or refused with the cause)');
}

/** @param {any} browser @param {string} ottla */
export async function printedValues(browser, ottla) {
    await onOneNode(browser, ottla, [whatIsPrintedIsReadBack, aListedTimeIsAcceptedInEveryTimeField, settingsTakeDurationsAndSizes], { timezoneId: TIME_ZONE });
    console.log('console: values (are accepted as they are printed)');
}
