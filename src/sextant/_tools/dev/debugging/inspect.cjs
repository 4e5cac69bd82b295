// Opens the inspector in the Node.js process that runs the application, and not in npm, nodemon or the like.
const fs = require("fs");
const net = require("net");

function open() {
  const inspector = require("inspector");
  if (!inspector.url()) inspector.open(Number(process.env.SEXTANT_DEBUG_PORT), "127.0.0.1");
}

/** Whether the script is the project's own. The watcher of `node --watch` has its name too, but does not run it. */
function runsOwnScript() {
  const isWatcher = process.execArgv.some((flag) => /^--watch(-path)?(=|$)/.test(flag));
  if (!process.argv[1] || (isWatcher && !process.env.WATCH_REPORT_DEPENDENCIES)) return false;
  const script = fs.existsSync(process.argv[1]) ? fs.realpathSync(process.argv[1]) : process.argv[1];
  return !/\/node_modules\/|\/(yarn|pnpm)[^/]*$/.test(script);
}

/** Whether this process descends from the container's first one, unlike a probe or a command of "exec". */
function isOfTheApplication() {
  let pid = process.pid;
  while (pid > 1) pid = Number(fs.readFileSync(`/proc/${pid}/stat`, "latin1").split(")").pop().split(" ")[2]);
  return pid === 1;
}

if (require("worker_threads").isMainThread && isOfTheApplication()) {
  if (runsOwnScript()) open();
  else {
    // A tool such as Next.js or ts-node runs the application in the process that listens on a TCP port.
    const { emit } = net.Server.prototype;
    net.Server.prototype.emit = function (event, ...rest) {
      if (event === "listening" && typeof this.address() === "object") open();
      return emit.call(this, event, ...rest);
    };
  }
}
