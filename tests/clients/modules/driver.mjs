// Operates a page for page.py. Each line of input is a command, and each line of output its result.
// tests/clients/run copies this file next to the console's browser.mjs.

import { createInterface } from 'node:readline'
import { browse } from './browser.mjs'

const browser = await browse()
// The browser does not know the authority of a secured demo.
const page = await browser.open({ ignoreHTTPSErrors: true })
const exceptions = []
page.on('pageerror', error => exceptions.push(error.stack))
let held

const commands = {
  async connect(url, nodes, topic, token) {
    await page.goto(url)
    await page.getByLabel('Nodes').fill(nodes.join(' '))
    await page.getByLabel('Topic').fill(topic)
    await page.getByLabel('Token').fill(token)
    await page.getByRole('button', { name: 'Connect' }).click()
  },
  async send(text) {
    await page.getByLabel('Message').fill(text)
    await page.getByRole('button', { name: 'Send' }).click()
  },
  /** The node stores the message, and the page waits for the response until `drop`. */
  async sendAndHold(text) {
    let intercept
    const intercepted = new Promise(resolve => (intercept = resolve))
    await page.route('**/records', intercept)
    await commands.send(text)
    held = await intercepted
    return (await held.fetch()).status()
  },
  async drop() {
    await held.abort()
    await page.unrouteAll()
  },
  state: async () => ({
    reading: await page.locator('#reading').textContent(),
    writing: await page.locator('#writing').textContent(),
    shown: await page.getByRole('listitem').allTextContents(),
    markup: await page.locator('li *, p *').count(),
    exceptions,
  }),
}

try {
  for await (const line of createInterface(process.stdin)) {
    const [name, ...parameters] = JSON.parse(line)
    console.log(JSON.stringify((await commands[name](...parameters)) ?? null))
  }
} finally {
  process.stdin.destroy()
  await browser.close()
}
