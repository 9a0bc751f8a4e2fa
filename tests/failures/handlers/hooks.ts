// Posts each job to the service with fetch. The outcomes are those of the manual, with a shorter deferral.

import { App, Defer, PermanentError } from 'vtq-postgres';

export const app = new App();

app.job('deliver', { queue: 'hooks' }, async (payload: { order: number }, ctx) => {
  const response = await fetch(process.env.SERVICE_URL ?? '', {
    method: 'POST',
    body: JSON.stringify(payload),
    signal: ctx.signal,
  });
  const message = `status ${response.status}: ${await response.text()}`;
  if (response.ok) return;
  if (response.status === 429) throw new Defer('5s', 'rate limited');
  if ([400, 410, 422].includes(response.status)) throw new PermanentError(message);
  throw new Error(message);
});
