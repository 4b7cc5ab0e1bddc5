// Tests that the console offers a restricted user only what the ACLs allow. test.mjs runs them.

import assert from 'node:assert/strict';

const PASSWORD = 'a password for the test';

/** Uses the console of a secured cluster as a user who may only read the topics `orders-*`. */
export async function restrictedUser(browser, base, adminPassword) {
    const page = await browser.open({ ignoreHTTPSErrors: true });
    const asAdmin = async (method, path, data) => {
        const headers = { authorization: `Basic ${btoa(`admin:${adminPassword}`)}` };
        const response = await page.request.fetch(new URL(path, `${base}/v1/`).href, { method, headers, data });
        const text = await response.text();
        assert(response.ok(), text);
        return text === '' ? null : JSON.parse(text);
    };
    for (const topic of ['orders-eu', 'salaries']) await asAdmin('PUT', `topics/${topic}`, {});
    await asAdmin('POST', 'topics/orders-eu/records', { records: [{ value: 'an order' }] });
    await asAdmin('PUT', 'queues/invoices', { topics: ['orders-eu'] });
    const [{ receipt }] = (await asAdmin('POST', 'queues/invoices/receive', { wait_ms: 30_000 })).records;
    await asAdmin('POST', 'queues/invoices/reject', { receipts: [receipt], reason: 'no address' });
    await asAdmin('POST', 'topics/orders-eu/records', { records: [{ value: 'a job', deliver_at: Date.now() + 86_400_000 }] });
    await asAdmin('POST', 'groups/billing/reset', { to: 'latest', topics: ['orders-eu'] });
    await asAdmin('PUT', 'users/reader', { password: PASSWORD });
    const acl = { principal: 'User:reader', host: '*', permission: 'allow', resource: 'topic', name: 'orders-', is_prefix: true };
    await asAdmin('POST', 'acls', { add: [{ ...acl, operation: 'read' }] });

    const denied = [];
    page.on('response', (response) => response.status() === 403 && denied.push(response.url()));
    const expectOnlyReading = async (place) => {
        const changes = page.getByRole('button', { name: /New|Delete|Produce|Drain|Decommission|Change|Balance|Redrive|Compatibility|Cancel|Run/ });
        assert.deepEqual(await changes.allInnerTexts(), [], `${place} offers changes`);
        assert.deepEqual(await page.locator('.bad').allInnerTexts(), [], `${place} shows errors`);
    };
    await page.goto(base);
    await page.getByLabel('User').fill('reader');
    await page.getByLabel('Password').fill(PASSWORD);
    await page.getByRole('dialog').getByRole('button', { name: 'Log in' }).click();
    await page.getByRole('row', { name: /^orders-eu healthy/ }).waitFor();
    const links = (name) => page.getByRole('navigation', { name }).getByRole('link').allInnerTexts();
    assert.deepEqual(await links('Pages'), ['Topics', 'Schemas', 'Consumer groups', 'Queues', 'Brokers', 'API']);
    assert.doesNotMatch(await page.locator('main').innerText(), /salaries|Records in/);
    await expectOnlyReading('the start page');

    await page.getByRole('link', { name: 'orders-eu' }).click();
    await page.getByRole('button', { name: /^Record 0/ }).first().click();
    await page.getByRole('button', { name: 'Download record' }).waitFor();
    await page.getByText('no groups or queues to show').waitFor();
    assert.deepEqual(await links('Topic sections'), ['Records', 'Keys', 'Partitions']);
    await expectOnlyReading('the topic');
    for (const [path, text] of [
        ['groups', 'no consumer groups that you have permission to see'],
        ['schemas', 'There are no subjects to show'],
        ['queues', 'There are no queues to show'],
        ['brokers', 'serves this page'],
        ['security', 'requires the permission Describe on the cluster'],
        ['topics/salaries', 'requires the permission Describe on this topic'],
        ['groups/billing', 'requires the permission Describe on this group'],
    ]) {
        await page.goto(`${base}/#/${path}`);
        await page.getByText(text).waitFor();
        await expectOnlyReading(path);
    }

    const queueAcl = { ...acl, resource: 'group', name: 'invoices', is_prefix: false };
    await asAdmin('POST', 'acls', { add: [{ ...queueAcl, operation: 'describe' }] });
    await page.goto(`${base}/#/topics/orders-eu/consumers`);
    await page.getByRole('region', { name: 'Queues' }).getByRole('link', { name: 'invoices' }).click();
    await page.getByText('Listing the dead records requires Read').waitFor();
    await page.getByText('Listing the scheduled jobs requires Read').waitFor();
    await expectOnlyReading('the queue');
    await asAdmin('POST', 'acls', { add: [{ ...queueAcl, operation: 'read' }] });
    await page.reload();
    await page.getByRole('row', { name: /rejected: no address/ }).waitFor();
    await page.getByRole('button', { name: /^Cancel orders-eu/ }).waitFor();

    const button = (name) => page.getByRole('button', { name, exact: true });
    await asAdmin('POST', '/subjects/orders-eu-value/versions', { schema: '"string"' });
    await page.goto(`${base}/#/schemas/orders-eu-value`);
    await button('Check a schema …').click();
    await button('Check').click();
    await page.getByText('The schema is compatible.').waitFor();
    assert.equal(await button('Register').count(), 0);
    await button('Cancel').click();
    await expectOnlyReading('the subject');
    assert.deepEqual(denied, []);

    // The queue now has a topic that the user may not read.
    await asAdmin('PATCH', 'queues/invoices', { add_topics: ['salaries'] });
    await page.goto(`${base}/#/queues/invoices`);
    await page.getByText(/^The scheduled jobs cannot be listed: .*not allowed/).waitFor();
    assert.equal(await page.getByRole('button', { name: /^Cancel/ }).count(), 0);

    await asAdmin('POST', 'acls', { add: [{ ...acl, operation: 'write' }] });
    await page.goto(`${base}/#/topics/orders-eu`);
    await page.getByRole('button', { name: 'Produce' }).waitFor();
    assert.equal(await page.getByRole('button', { name: 'Delete' }).count(), 0);

    await page.goto(`${base}/#/schemas/orders-eu-value`);
    await button('New version …').waitFor();
    assert.equal(await page.getByRole('button', { name: /Delete|Compatibility/ }).count(), 0);
    await page.goto(`${base}/#/schemas`);
    await button('New subject').click();
    await page.getByLabel('Schema', { exact: true }).fill('"string"');
    await page.getByLabel('Subject', { exact: true }).fill('salaries-value');
    await page.getByText('Registering requires Write on the topic salaries.').waitFor();
    assert(await button('Register').isDisabled());
    await asAdmin('POST', 'acls', { add: [{ ...acl, operation: 'alter' }] });
    await page.getByLabel('Subject', { exact: true }).fill('orders-eu-key');
    await button('Register').click();
    await button('Delete subject …').waitFor();

    // A new user replaces no other, and a new password leaves an administrator's flag as it is.
    await asAdmin('PUT', 'users/reader', { admin: true });
    await asAdmin('PUT', 'users/deputy', { password: PASSWORD, admin: true });
    const logsIn = async (name, secret) => {
        const authorization = `Basic ${btoa(`${name}:${secret}`)}`;
        return (await page.request.get(`${base}/v1/brokers`, { headers: { authorization } })).ok();
    };
    const createUser = async (name) => {
        await button('New user …').click();
        await page.getByLabel('Name', { exact: true }).fill(name);
        await page.getByLabel('New password').fill(`another ${PASSWORD}`);
        await button('Create').click();
    };
    await page.goto(`${base}/#/security`);
    await page.reload();
    await createUser('newcomer');
    await button('Change user newcomer').click();
    assert.equal(await page.getByLabel('Name', { exact: true }).inputValue(), 'newcomer');
    await button('Cancel').click();
    await createUser('deputy');
    await page.getByRole('alert').filter({ hasText: 'A user with this name exists' }).waitFor();
    assert(await logsIn('deputy', PASSWORD));
    await button('Change this user instead').click();
    assert(await page.getByLabel(/^Administrator/).isChecked());
    await button('Save').click();
    await page.getByRole('dialog').waitFor({ state: 'hidden' });
    assert(await logsIn('deputy', `another ${PASSWORD}`));
    assert((await asAdmin('GET', 'users')).users.find((user) => user.name === 'deputy').admin);
    await page.context().close();
    console.log('console: restricted user (is offered only what the ACLs allow)');
}
