// Tests an open console whose node fails. test.mjs runs them.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { api, browse, cluster } from './browser.mjs';
import { startNode } from './node.mjs';

/** @typedef {import('playwright-core').Page} Page
 * @typedef {{ id: number, http: string, pid: number }} Node
 * @typedef {(page: Page, name: string) => Promise<void>} Inspect checks the page that is currently shown */

/** Starts a port forward that can change its target, and lose the response to a write.
 * @param {string} target */
async function startForward(target) {
    const sockets = new Set();
    const switchTo = (/** @type {string} */ next) => {
        target = next;
        for (const socket of sockets) socket.destroy();
    };
    const forward = { base: '', losesResponse: false, switchTo };
    const server = createServer((client) => {
        const upstream = connect(Number(target.split(':').at(-1)), '127.0.0.1');
        sockets.add(client);
        client.on('data', (data) => {
            if (!forward.losesResponse || !data.toString().startsWith('POST')) return;
            forward.losesResponse = false;
            upstream.prependOnceListener('data', () => client.destroy());
        });
        for (const [from, to] of [[client, upstream], [upstream, client]]) {
            from.on('error', () => to.destroy()).on('close', () => to.destroy()).pipe(to);
        }
    });
    await once(server.listen(0, '127.0.0.1').unref(), 'listening');
    forward.base = `http://127.0.0.1:${server.address().port}`;
    return forward;
}

/** @param {Page} page @param {Node[]} nodes @param {string} foreign a node of another cluster */
async function behindForward(page, nodes, foreign) {
    const forward = await startForward(nodes[0].http);
    await page.goto(`${forward.base}/#/topics/orders/records?from=live`);
    await page.getByText('Waiting for records').waitFor();
    const resumed = page.waitForResponse(/follow=true/);
    forward.switchTo(nodes[1].http);
    assert((await resumed).request().headers()['last-event-id'], 'the live tail did not resume at its position');

    await page.getByRole('button', { name: 'Produce' }).click();
    await page.getByLabel('Value', { exact: true }).fill('only once');
    await page.getByRole('dialog').getByLabel('Partition').fill('0');
    forward.losesResponse = true;
    const send = page.getByRole('dialog').getByRole('button', { name: 'Produce' });
    await send.click();
    // The browser repeats the request by itself only on a reused connection.
    if ((await page.getByText(/Appended to|may or may not/).innerText()).includes('may')) await send.click();
    await page.getByText('Appended to partition 0 at offset 1').waitFor();
    await page.getByRole('button', { name: 'Close' }).click();
    await page.getByRole('cell', { name: 'only once' }).waitFor();

    // The first response ends after its first match.
    const cut = async (route) => {
        const text = await (await fetch(route.request().url().replace('max_found=500', 'max_found=1'))).text();
        await route.fulfill({ body: text.replace(',"end":"found"', '') });
    };
    await page.route(/\/search\?/, cut, { times: 1 });
    await page.goto(`${forward.base}/#/topics/orders/records?from=search&contains=o&since=2020-01-01`);
    await page.getByText(/^2 found in 2 of 2 records.*search complete/).waitFor();

    forward.switchTo(foreign);
    await page.getByText('This address now leads to another cluster').waitFor();
    assert(page.url().startsWith(forward.base));
    await page.context().close();
}

/** Node 1 hangs, and from the browser's machine the address of node 2 leads to another cluster.
 * @param {Page} page @param {Node[]} nodes @param {string} foreign @param {Inspect} inspect */
async function hungNode(page, nodes, foreign, inspect) {
    const view = await api(`http://${nodes[0].http}/v1/cluster`);
    const refusal = await fetch(`${foreign}/console/standby?cluster=${view.cluster_id}`);
    assert.deepEqual([refusal.status, refusal.headers.get('access-control-allow-origin')], [421, null]);
    view.brokers[1].http = new URL(foreign).host;
    let isHung = false;
    await page.route(`http://${nodes[0].http}/v1/cluster`, (route) => (isHung ? route.continue() : route.fulfill({ json: view })));
    const place = '/#/topics/orders/records?from=0&limit=1&columns=id';
    await page.goto(`http://${nodes[0].http}${place}`);
    await page.getByRole('button', { name: 'Produce', exact: true }).click();
    isHung = true;
    process.kill(nodes[0].pid, 'SIGSTOP');
    try {
        // The open dialog keeps the console at its node.
        await page.getByText('Continue at broker 3').waitFor();
        await inspect(page, 'hung node');
        await page.getByRole('button', { name: 'Cancel' }).click();
        await page.waitForURL(`http://${nodes[2].http}${place}`);
        await page.getByRole('link', { name: 'billing' }).waitFor();
        await inspect(page, 'after a failover');
    } finally {
        process.kill(nodes[0].pid, 'SIGKILL');
    }
    // The record would close once the page learns that its partition has no leader.
    await page.route('**/v1/topics/orders', () => {});
    process.kill(nodes[1].pid, 'SIGKILL');
    await page.getByText(/^Unknown for the groups of \d+ unavailable coordinators/).waitFor();
    await page.getByRole('listitem').filter({ hasText: /mailer\s*unknown/ }).waitFor();
    await inspect(page, 'unknown consumers');
    process.kill(nodes[2].pid, 'SIGKILL');
    await page.getByText('No other broker confirmed').waitFor();
}

/** Kills the node of a console with a login, which must not reach any other address.
 * @param {Page} page @param {Node} node @param {string} password */
export async function securedFailover(page, node, password) {
    const base = `https://${node.http}/`;
    const logIn = async () => {
        await page.getByLabel('User').fill('admin');
        await page.getByLabel('Password').fill(password);
        await page.getByRole('dialog').getByRole('button', { name: 'Log in' }).click();
        await page.getByText('serves this page').waitFor();
    };
    const leaks = [];
    page.on('request', (request) => !request.url().startsWith(base) && request.headers().authorization && leaks.push(request.url()));
    await page.goto(`${base}#/brokers`);
    await logIn();
    process.kill(node.pid, 'SIGKILL');
    await page.getByText(`Broker ${node.id} was unavailable`).waitFor();
    await page.getByRole('dialog', { name: 'Log in' }).waitFor();
    assert.deepEqual(leaks, []);
    await logIn();
    console.log('console: failover (to another node, without the login)');
}

/** @param {string} ottla @param {Inspect} inspect */
export async function failover(ottla, inspect) {
    const [{ nodes, stop }, foreign, browser] = await Promise.all([cluster(ottla), startNode(ottla), browse()]);
    try {
        const base = `http://${nodes[0].http}/v1`;
        await api(`${base}/topics/orders`, 'PUT', { partitions: 1, replication_factor: 3 });
        await api(`${base}/topics/orders/records`, 'POST', { records: [{ value: '{"id":"one"}' }] });
        await api(`${base}/queues/mailer`, 'PUT', { topics: ['orders'] });
        await api(`${base}/groups/billing/reset`, 'POST', { to: 'latest', topics: ['orders'] });
        await behindForward(await browser.open(), nodes, foreign.base);
        await hungNode(await browser.open(), nodes, foreign.base, inspect);
        assert.deepEqual(browser.errors.filter((error) => !/Failed to load resource|standby.*CORS policy/.test(error)), []);
    } finally {
        await Promise.all([browser.close(), stop(), foreign.stop()]);
    }
    console.log('console: failover (from a hung node, behind a port forward, and never to another cluster)');
}
