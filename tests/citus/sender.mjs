// The TypeScript package's sender. It does the same as sender.py, until its standard input closes.
import { setTimeout } from 'node:timers/promises';
import pg from 'pg';
import { App } from 'vtq-postgres';

const app = new App();
const ship = app.job('ship', { queue: 'orders' }, () => {});
const greet = app.job('greet', { queue: 'once' }, () => {});
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, max: 1 });
pool.on('error', () => {}).on('connect', (client) => client.on('error', () => {}));
let isRunning = true;
process.stdin.on('end', () => (isRunning = false)).resume();

for (let number = 0; isRunning; number++) {
  let client;
  try {
    client = await pool.connect();
    await client.query('BEGIN');
    const group = `typescript ${Math.floor(number / 40)} ${number % 4}`;
    await client.query('INSERT INTO purchase VALUES ($1, $2)', [group, number]);
    await ship.enqueue(client, { group, number }, { groupKey: group });
    await greet.enqueue(client, {}, { uniqueKey: `customer ${Math.floor(Math.random() * (number + 1))}` });
    await client.query(number % 3 === 0 ? 'ROLLBACK' : 'COMMIT');
    console.log(number % 3 === 0 ? 'rolled back' : 'committed');
    client.release();
  } catch (error) {
    console.log(error.message.replace(/\d+/g, 'N').split('\n')[0].slice(0, 60));
    client?.release(true);
    await setTimeout(200);
  }
  await setTimeout(20);
}
await pool.end();
