// How quick the console is: its first page, a topic at 20,000 records a second, a cluster with 3,000 partitions. Judges nothing.
//
//   node measure.mjs OTTLA        a release build

import { spawn } from 'node:child_process';
import { api, browse, cluster } from './browser.mjs';

const [ottla] = process.argv.slice(2);
const nodes = await cluster(ottla);
const browser = await browse();
try {
    const [{ http }] = nodes.nodes;
    const base = `http://${http}`;
    await firstPage(base);
    await liveTopic(http);
    await manyPartitions(base);
} finally {
    await browser.close();
    await nodes.stop();
}

async function firstPage(base) {
    const page = await browser.open();
    await page.goto(`${base}/`);
    await page.getByText('The cluster is healthy').waitFor();
    const seen = await page.evaluate(() => {
        const all = [...performance.getEntriesByType('navigation'), ...performance.getEntriesByType('resource')];
        const files = all.filter((entry) => !entry.name.includes('/v1/'));
        return {
            files: files.length,
            bytes: files.reduce((sum, entry) => sum + entry.transferSize, 0),
            ms: Math.max(...files.map((entry) => entry.responseEnd)),
        };
    });
    const painted = await page.evaluate(() => performance.getEntriesByName('first-contentful-paint')[0]?.startTime);
    console.log(
        `first page: ${seen.files} files of ${seen.bytes} bytes after ${Math.round(seen.ms)} ms, drawn after ${Math.round(painted)} ms`,
    );
    await page.context().close();
}

async function liveTopic(http) {
    const load = spawn(ottla, ['bench', 'produce', '--server', http, '--rate', '20000', '--duration', '25s'], {
        stdio: 'ignore',
    });
    const ended = new Promise((resolve) => load.on('exit', resolve));
    let topic;
    while (!topic) topic = (await api(`http://${http}/v1/topics`)).topics[0]?.name;
    const page = await browser.open();
    await page.goto(`http://${http}/#/topics/${topic}/records?from=live`);
    await page.getByText(/of them not shown/).waitFor();
    const frames = await page.evaluate(async () => {
        const from = performance.now();
        let [drawn, longest, last] = [0, 0, from];
        while (performance.now() - from < 10_000) {
            const now = await new Promise(requestAnimationFrame);
            [drawn, longest, last] = [drawn + 1, Math.max(longest, now - last), now];
        }
        return { rate: drawn / 10, longest };
    });
    const said = await page.getByRole('status').innerText();
    const tools = await page.context().newCDPSession(page);
    await tools.send('Performance.enable');
    const { metrics } = await tools.send('Performance.getMetrics');
    const heap = metrics.find((metric) => metric.name === 'JSHeapUsedSize').value;
    console.log(
        `live topic: ${frames.rate} frames a second, the longest ${Math.round(frames.longest)} ms, heap ${Math.round(heap / 2 ** 20)} MiB; ${said.replace(/\n/g, ', ')}`,
    );
    await page.context().close();
    load.kill('SIGINT');
    await ended;
}

async function manyPartitions(base) {
    for (const topic of ['wide-1', 'wide-2', 'wide-3']) {
        await api(`${base}/v1/topics/${topic}`, 'PUT', { partitions: 1000, replication_factor: 1 });
    }
    const page = await browser.open();
    for (const [path, shown] of [
        ['', 'The cluster is healthy'],
        ['topics', 'wide-3'],
        ['topics/wide-1/partitions', 'Partition leaders'],
        ['topics/wide-1/records', 'There are no records'],
        ['brokers', 'serves this page'],
        ['timeline', 'What happened'],
    ]) {
        await page.goto('about:blank');
        const from = performance.now();
        await page.goto(`${base}/#/${path}`);
        await page.locator('main').getByText(shown).first().waitFor();
        console.log(`3,000 partitions: ${path || 'overview'} after ${Math.round(performance.now() - from)} ms`);
    }
}
