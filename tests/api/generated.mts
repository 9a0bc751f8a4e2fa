// Uses the API through the types that openapi-typescript generates from its description.
import assert from 'node:assert/strict'
import createClient from 'openapi-fetch'
import type { components, paths } from './schema.mjs'

const api = createClient<paths>({ baseUrl: process.env.API, headers: { authorization: `Bearer ${process.env.TOKEN}` } })
const params = { path: { queue: 'jobs' } }

const body = { payload: { order: 7 }, headers: { tenant: 'acme' }, options: { keep_result_seconds: 60 } }
const sent = await api.POST('/queues/{queue}/messages', { params: { ...params, header: { 'Idempotency-Key': 'a' } }, body })
assert.equal(sent.data?.outcome, 'sent')

const [message] = (await api.POST('/queues/{queue}/read', { params })).data?.messages ?? []
assert.deepEqual([message.payload, message.headers?.tenant], [{ order: 7 }, 'acme'])
const lease = { path: { ...params.path, lease: message.lease } }
assert.equal((await api.POST('/queues/{queue}/leases/{lease}/extend', { params: lease })).response.status, 204)
await api.POST('/queues/{queue}/leases/{lease}/ack', { params: lease, body: { result: [1] } })
const path = { ...params.path, msg_id: message.msg_id }
assert.deepEqual((await api.GET('/queues/{queue}/messages/{msg_id}/result', { params: { path } })).data?.result, [1])

await api.POST('/queues/{queue}/webhooks', { params, body: 'a=1', bodySerializer: text => text })
await api.POST('/queues/{queue}/messages/bulk', { params, body: { messages: [{ payload: null, headers: { n: 1 } }] } })
const [webhook, plain] = (await api.POST('/queues/{queue}/read', { params, body: { limit: 2 } })).data?.messages ?? []
assert.equal((webhook.payload as components['schemas']['Webhook']).body, 'a=1')
assert.deepEqual(plain.headers, { n: 1 })
assert.equal((await api.GET('/queues/{queue}', { params: { path: { queue: 'missing' } } })).error?.code, 'queue_not_found')
