// The part that the JavaScript participants share. run.js describes their commands.

const command = process.argv[2];
const total = Number(process.env.JOBS);
let count = 0;

export function handle({ n }) {
  if (n < 0) console.log('ping');
  else if (++count === 1) console.log('first');
  else if (count === total) console.log('last');
}

export async function main({ fill, work, ping, unfinished }) {
  if (command === 'fill') await fill(Array.from({ length: total }, (_, n) => ({ n })));
  else if (command === 'work') await work();
  else if (command === 'sql') console.log(`${ping}\n${unfinished}`);
}
