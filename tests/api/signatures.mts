// Signs webhooks with the libraries of GitHub and Stripe, sends them through vtq, and verifies them as a worker.
import assert from 'node:assert/strict'
import { sign } from '@octokit/webhooks-methods'
import Stripe from 'stripe'
import { isAuthentic } from './manual.mjs'

interface Webhook {
  headers: Record<string, string>
  body: string
  encoding: BufferEncoding
}

const queue = `${process.env.API}/queues/jobs`
const authorization = `Basic ${btoa(`source:${process.env.TOKEN}`)}`
const secret = 'whsec_example'

async function deliver(body: string, headers: Record<string, string>): Promise<Webhook> {
  const sent = await fetch(`${queue}/webhooks`, { method: 'POST', body, headers: { ...headers, authorization } })
  assert.equal(sent.status, 200, await sent.text())
  const read = await fetch(`${queue}/read`, { method: 'POST', headers: { authorization } })
  return ((await read.json()) as { messages: [{ payload: Webhook }] }).messages[0].payload
}

// jsonb would change or reject each of these.
const events = [
  '{\n  "object": "event",\n  "id": "evt_1",\n  "amount": 1.0e2\n}\n',
  '{"id":"evt_1","text":"caf\\u00e9 café 😀 \\/ \\u0000","text":"again"}\r\n',
]

for (const body of [...events, `payload=${encodeURIComponent(events[0])}`]) {
  const webhook = await deliver(body, { 'X-Hub-Signature-256': await sign(secret, body) })
  assert.equal(await isAuthentic(webhook, secret), true)
  assert.equal(await isAuthentic({ ...webhook, body: `${webhook.body} ` }, secret), false)
}

for (const payload of events) {
  const signature = Stripe.webhooks.generateTestHeaderString({ payload, secret })
  const { headers, body, encoding } = await deliver(payload, { 'Stripe-Signature': signature })
  const verify = (text: string) => Stripe.webhooks.constructEvent(Buffer.from(text, encoding), headers['stripe-signature'], secret)
  assert.equal(verify(body).id, 'evt_1')
  assert.throws(() => verify(`${body} `), /No signatures found/)
}
