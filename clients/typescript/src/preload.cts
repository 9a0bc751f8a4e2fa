// Runs in a handler process before the application's preloaded modules, such as a metrics exporter that listens.

// eslint-disable-next-line @typescript-eslint/no-require-imports
import addresses = require('./addresses.cjs');

const option = `--require=${JSON.stringify(__filename)}`;
const options = process.env.NODE_OPTIONS;

// The application and its subprocesses must see their own options.
if (options === option) delete process.env.NODE_OPTIONS;
else if (options?.startsWith(option)) process.env.NODE_OPTIONS = options.slice(option.length + 1);

if (process.env.VTQ_SOCKET_FD) addresses.watch();
