// The console in a real browser, over a real cluster of three nodes, one of which is killed meanwhile.
//
//   node test.mjs OTTLA [--pictures FOLDER] [--sources FOLDER] [--suite console-failover] [--only NAME]…
//
// `--pictures` writes a picture of each page, light and dark. `--sources` takes the pages from a folder instead of the binary.
// `console-failover` runs only the slower tests of a failing node, and `--only` one of `INDEPENDENT`.
// CONSOLE_BROWSER=firefox selects Firefox instead of Chromium.

import { mkdirSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { api, browse, cluster, PATIENCE } from './browser.mjs';
import { exactBytes } from './bytes.mjs';
import { failover, securedFailover } from './failover.mjs';
import { guardedChanges } from './guard.mjs';
import { failedBroker, fullDisk, lostQuorum, memberIdentities, steadyRates, unreplicatedPartitions } from './health.mjs';
import { scheduledJobs } from './jobs.mjs';
import { keyLookup } from './keys.mjs';
import { groupProgress } from './lag.mjs';
import { layout } from './layout.mjs';
import { leaderlessPartition } from './outage.mjs';
import { restrictedUser } from './permissions.mjs';
import { queues } from './queues.mjs';
import { recordList } from './record-list.mjs';
import { recordTools } from './records.mjs';
import { renderer } from './renderer.mjs';
import { schemaChanges } from './schema-changes.mjs';
import { decodedRecords } from './schemas.mjs';
import { scrolling } from './scrolling.mjs';
import { HOSTILE, seed, traffic } from './seed.mjs';
import { staleness } from './staleness.mjs';
import { subjects } from './subjects.mjs';
import { submissions } from './submissions.mjs';
import { timeline } from './timeline.mjs';
import { transactions } from './transactions.mjs';
import { pastedNamesAndTokens, printedValues } from './values.mjs';
import { renewedVerdicts, whatIf } from './what-if.mjs';

const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: { pictures: { type: 'string' }, sources: { type: 'string' }, suite: { type: 'string' }, only: { type: 'string', multiple: true } },
});
const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

/** How long there is traffic before pictures are taken. */
const TRAFFIC_MS = 90_000;
/** Each page, what it shows once it is there, and its picture's name. */
const PAGES = [
    ['', 'Last events', 'overview'],
    ['topics', 'payments', 'topics'],
    ['topics/orders/records', 'customer-', 'records'],
    ['topics/orders/partitions', 'Partition leaders', 'partitions'],
    ['topics/orders/consumers', 'billing', 'consumers'],
    ['topics/orders/settings', 'retention.ms', 'settings'],
    ['schemas', 'There are no subjects', 'schemas'],
    ['groups', 'billing', 'groups'],
    ['groups/billing', 'Records behind', 'group'],
    ['queues', 'There are no queues', 'queues'],
    ['transactions', 'There are no transactional ids', 'transactions'],
    ['brokers', 'serves this page', 'brokers'],
    ['moves', 'No moves are in progress', 'moves'],
    ['timeline', 'What happened', 'timeline'],
    ['security', 'There are no users', 'security'],
    ['api?filter=topics', 'openapi.json', 'api'],
];

/** The tests that start their own nodes. */
const INDEPENDENT = {
    fullDisk,
    unreplicatedPartitions,
    timeline,
    decodedRecords,
    recordList,
    keyLookup,
    subjects,
    schemaChanges,
    queues,
    scheduledJobs,
    guardedChanges,
    transactions,
    submissions,
    exactBytes,
    staleness,
    scrolling,
    printedValues,
    groupProgress,
    leaderlessPartition,
    layout,
    login,
};

const failures = [];
const check = (is, what) => {
    if (!is) failures.push(what);
};

if (values.suite === 'console-failover') {
    await failover(positionals[0], accessible);
    finish();
}
const browser = await browse(values.sources);
try {
    if (!values.only) {
        const nodes = await cluster(positionals[0]);
        await failingCluster(nodes).finally(nodes.stop);
    }
    for (const name of values.only ?? Object.keys(INDEPENDENT)) await INDEPENDENT[name](browser, positionals[0], accessible, values.pictures);
} finally {
    await browser.close();
}
failures.push(...browser.errors);
finish();

/** Uses every page of one cluster, which loses a broker and then its quorum. */
async function failingCluster(nodes) {
    const [first, ...others] = nodes.nodes;
    const base = `http://${first.http}`;
    await renderer(browser, base);
    await seed(base);
    await whatIf(await browser.open(), base);

    await allPages(base, 'light');

    const small = await browser.open({ viewport: { width: 360, height: 740 } });
    for (const [path, shown, name] of PAGES) {
        await small.goto(`${base}/#/${path}`);
        await small.locator('main').getByText(shown).first().waitFor();
        const width = await small.evaluate(() => document.documentElement.scrollWidth);
        check(width <= 360, `${name} is ${width} pixels wide on a screen of 360`);
    }
    await small.context().close();
    console.log('console: telephone (no page is wider)');

    const page = await browser.open();
    await strangeRecords(page, base);
    await aTopicsLife(page, base);
    await pages(page, base);
    await search(page, base);
    await live(page, base);
    await offsets(page, base);
    await keys(page, base);
    await recordTools(browser, base);
    await memberIdentities(page, base);
    await steadyRates(page);
    await renewedVerdicts(browser, base, first.id, () => aBrokerDies(page, base, others[0]));
    await failedBroker(browser, base, others[0].id);
    await allPages(base, 'dark');
    await lostQuorum(page, base, others[1].pid);
    await page.context().close();
}

function finish() {
    for (const failure of failures) console.error(`console: ${failure}`);
    process.exit(failures.length > 0 ? 1 : 0);
}

/** Looks at each page; after a broker has died they have to be there all the same. */
async function allPages(base, colorScheme) {
    const page = await browser.open({ colorScheme });
    const end = values.pictures && traffic(base);
    if (end) await pause(TRAFFIC_MS);
    const before = failures.length;
    for (const [path, shown, name] of PAGES) {
        await page.goto(`${base}/#/${path}`);
        await page.locator('main').getByText(shown).first().waitFor();
        await accessible(page, `${name}, ${colorScheme}`);
        if (values.pictures) {
            mkdirSync(values.pictures, { recursive: true });
            // A page that compares two answers has them by then.
            await pause(2000);
            await page.screenshot({ path: join(values.pictures, `${name}-${colorScheme}.png`) });
        }
    }
    if (end) await end();
    await page.context().close();
    console.log(`console: pages (${PAGES.length}, ${colorScheme}; axe finds ${failures.length - before} faults)`);
}

async function accessible(page, name) {
    // The policy of the pages lets no script in but their own; the test's comes by the debugger.
    await page.evaluate(AXE);
    const { violations } = await page.evaluate(() => window.axe.run());
    for (const { id, help, nodes: places } of violations)
        check(
            false,
            `${name}: ${id}, ${help}: ${places
                .map((at) => at.html)
                .slice(0, 3)
                .join(' ')}`,
        );
}

async function strangeRecords(page, base) {
    await page.goto(`${base}/#/topics/strange/records?from=earliest`);
    for (let offset = 0; offset < HOSTILE.length; offset += 1) {
        const row = page.getByRole('button', { name: `Record ${offset} of partition 0` });
        await row.click();
        await page.locator('.detail').waitFor();
        if (HOSTILE[offset].key === 'big') {
            check((await page.locator('.detail').innerText()).includes('12345678901234567890'), 'a big integer is changed');
        }
        await row.click();
    }
    check((await page.locator('main img, main script, main b').count()) === 0, 'a record became markup');
    check((await page.evaluate(() => /** @type {any} */ ({}).polluted)) === undefined, 'a record changed all objects');
    check(!(await page.title()).includes('broken'), 'a script of a record ran');
    console.log(`console: strange (${HOSTILE.length} hostile records are text)`);
}

async function aTopicsLife(page, base) {
    await page.goto(`${base}/#/topics`);
    await page.getByRole('button', { name: 'New topic' }).click();
    await page.getByLabel('Name', { exact: true }).fill('bad name!');
    await page.getByRole('button', { name: 'Create' }).click();
    await page.getByRole('alert').waitFor();
    forgive();
    await page.getByLabel('Name', { exact: true }).fill('made-here');
    await page.getByRole('button', { name: 'Create' }).click();
    await page.getByRole('button', { name: 'Produce' }).click();
    await page.getByLabel('Key', { exact: true }).fill('k');
    await page.getByLabel('Value', { exact: true }).fill('{"from": "the console"}');
    await page.getByRole('dialog').getByRole('button', { name: 'Produce' }).click();
    await page.getByText(/Appended to partition \d+ at offset 0/).waitFor();
    await page.getByRole('button', { name: 'Close' }).click();
    const { records } = await api(`${base}/v1/topics/made-here/records`);
    check(records.length === 1 && records[0].value === '{"from": "the console"}', `it produced ${JSON.stringify(records)}`);

    await page.goto(`${base}/#/topics/made-here/settings`);
    await page.getByRole('button', { name: 'Change retention.ms' }).click();
    await page.getByRole('dialog').getByRole('textbox').fill('60000');
    await page.getByRole('button', { name: 'Set', exact: true }).click();
    await page.getByText('topic made-here would lose up to 1 record').waitFor();
    await page.getByLabel('to confirm').fill('made-here');
    await page.getByRole('button', { name: 'Set', exact: true }).click();
    await page.getByRole('row', { name: /retention.ms 60000/ }).waitFor();

    await page.getByRole('button', { name: 'Delete', exact: true }).click();
    await page.getByText('topic made-here would lose 1 record').waitFor();
    const confirm = page.getByRole('dialog').getByRole('button', { name: 'Delete' });
    check(await confirm.isDisabled(), 'a topic can be deleted without its name');
    await page.getByRole('dialog').getByRole('textbox').fill('made-here');
    const errorsBefore = browser.errors.length;
    await confirm.click();
    await page.getByRole('heading', { name: 'Topics' }).waitFor();
    const { topics } = await api(`${base}/v1/topics`);
    check(!topics.some((topic) => topic.name === 'made-here'), 'the topic is still there');
    // The topic's page may have refreshed between the deletion and its response.
    const others = browser.errors.splice(errorsBefore).filter((error) => !error.includes('status of 404'));
    browser.errors.push(...others);
    console.log('console: topic (made, written to, changed and deleted)');
}

/** Earlier and later, over partitions that have not as many records: none is passed over and none comes twice. */
async function pages(page, base) {
    await page.goto(`${base}/#/topics/orders/records?limit=200`);
    const rows = page.getByRole('button', { name: /^Record/ });
    const names = () => rows.evaluateAll((all) => all.map((row) => row.getAttribute('aria-label')));
    for (const way of ['Earlier', 'Later']) {
        const seen = [];
        const next = page.getByRole('button', { name: way });
        for (;;) {
            await rows.first().waitFor();
            seen.push(...(await names()));
            if (await next.isDisabled()) break;
            const [last] = seen.slice(-1);
            await next.click();
            await rows.and(page.getByLabel(last, { exact: true })).waitFor({ state: 'detached' });
        }
        check(
            seen.length === 2000 && new Set(seen).size === 2000,
            `${way}: ${seen.length} records, ${new Set(seen).size} different ones`,
        );
    }
    console.log('console: pages of records (each is on one)');
}

async function search(page, base) {
    await page.goto(`${base}/#/topics/orders/records?from=search&json=/customer/city=Ghent&header=source=app`);
    await page.getByRole('button', { name: 'Search' }).click();
    await page.getByText(/334 found in 2,000 of 2,000 records/).waitFor();
    await page.getByText('search complete').waitFor();
    console.log('console: search (found what there is)');
}

async function live(page, base) {
    await page.goto(`${base}/#/topics/payments/records?from=live`);
    await page.getByText('Waiting for records').waitFor();
    const many = Array.from({ length: 5000 }, (_, at) => ({ key: `many-${at}`, value: 'live' }));
    await api(`${base}/v1/topics/payments/records`, 'POST', { records: many });
    await page.getByText(/of them not shown/).waitFor();
    console.log('console: live (more than can be drawn is counted)');
}

async function offsets(page, base) {
    await page.goto(`${base}/#/groups/billing`);
    await page.getByRole('button', { name: 'Reset' }).click();
    await page.getByRole('region', { name: 'What changes' }).waitFor();
    await page.getByRole('dialog').locator('select').first().selectOption('latest');
    await page.getByLabel('to confirm').fill('billing');
    await page.getByRole('dialog').getByRole('button', { name: 'Reset' }).click();
    await page.getByRole('dialog').waitFor({ state: 'detached' });
    const { lag } = await api(`${base}/v1/groups/billing/lag`);
    check(lag === 0, `after a reset to the end the group is ${lag} records behind`);
    console.log('console: group (put elsewhere)');
}

async function aBrokerDies(page, base, broker) {
    await page.goto(`${base}/#/overview`);
    await page.getByText('The cluster is healthy').waitFor();
    process.kill(broker.pid, 'SIGKILL');
    await page.getByText('The cluster is unhealthy').waitFor({ timeout: PATIENCE });
    await page.getByText('unreachable').first().waitFor();
    await page.goto(`${base}/#/topics/orders/records`);
    await page
        .getByRole('button', { name: /^Record/ })
        .first()
        .waitFor();
    console.log('console: broker (one is dead, and it says so)');
}

/** The browser tells of each refused request itself. */
function forgive() {
    browser.errors.splice(0, browser.errors.length, ...browser.errors.filter((error) => !error.includes('status of 4')));
}

async function keys(page, base) {
    await page.goto(`${base}/#/overview`);
    await page.getByText('Last events').waitFor();
    await page.keyboard.press('g');
    await page.keyboard.press('t');
    await page.getByRole('link', { name: 'orders' }).waitFor();
    await page.keyboard.press('/');
    await page.keyboard.type('pay');
    await page.getByRole('link', { name: 'orders' }).waitFor({ state: 'detached' });
    check(page.url().endsWith('filter=pay'), `the filter is not in the address: ${page.url()}`);
    await page.getByRole('heading', { name: 'Topics' }).click();
    await page.keyboard.press('?');
    await page.getByRole('dialog', { name: 'Keyboard shortcuts' }).waitFor();
    console.log('console: keys (lead where they say)');
}

async function login() {
    const closed = await cluster(positionals[0], '--secure');
    const own = await browse(values.sources);
    try {
        const password = readFileSync(join(closed.data, 'security', 'admin.password'), 'utf8')
            .trim()
            .replace(/^admin:/, '');
        const page = await own.open({ ignoreHTTPSErrors: true });
        await page.goto(`https://${closed.nodes[0].http}/`);
        const dialog = page.getByRole('dialog', { name: 'Log in' });
        await dialog.getByLabel('User').fill('admin');
        await dialog.getByLabel('Password').fill('wrong');
        await dialog.getByRole('button', { name: 'Log in' }).click();
        await dialog.getByRole('alert').waitFor();
        await dialog.getByLabel('Password').fill(password);
        await dialog.getByRole('button', { name: 'Log in' }).click();
        await page.getByText('The cluster is healthy').waitFor();
        await page.goto(`https://${closed.nodes[0].http}/#/security`);
        await page.getByText('administrator', { exact: true }).waitFor();
        await page.getByRole('button', { name: 'Log out' }).click();
        await dialog.waitFor();
        await pastedNamesAndTokens(page, `https://${closed.nodes[0].http}`, password);
        await restrictedUser(own, `https://${closed.nodes[0].http}`, password);
        // The probes of other nodes fail in a page that is served by request interception.
        if (!values.sources) await securedFailover(page, closed.nodes[0], password);
        // Requests are refused until somebody has logged in, and some are cut off while the browser learns to bear the certificate.
        const others = own.errors.filter((error) => !error.includes('Failed to load resource'));
        check(others.length === 0, others.join('; '));
        console.log('console: login (to a closed cluster)');
    } finally {
        await own.close();
        await closed.stop();
    }
}
