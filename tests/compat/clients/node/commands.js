"use strict";

// Usage: node commands.js HOST PORT [INSTANCES] [COMMAND]
//
// A scheduler on npm's mesos-framework. Runs a shell command INSTANCES times, waits for all of them, and finishes
// with a teardown. Exits with 0 if all have finished.

const { Scheduler, Mesos } = require("mesos-framework");
const { IncomingMessage } = require("node:http");
const builder = Mesos.getMesos();

// The library takes each `data` event for one record, but Node.js 26 merges the HTTP chunks that arrive together, from any master.
const { emit } = IncomingMessage.prototype;
IncomingMessage.prototype.emit = function (event, ...values) {
    if (event !== "data" || !this.headers["mesos-stream-id"]) {
        return emit.call(this, event, ...values);
    }
    // A record is its length, a line feed, and a JSON object.
    values[0].split(/(?<=\})(?=\d+\n)/).forEach((record) => emit.call(this, event, record));
    return true;
};

const [host, port, instances] = [process.argv[2], Number(process.argv[3]), Number(process.argv[4] || 3)];
const command = process.argv[5] || "echo hello from $MESOS_EXECUTOR_ID";

const scheduler = new Scheduler({
    masterUrl: host,
    port: port,
    frameworkName: "commands (mesos-framework)",
    logging: { level: "error" },
    restartStates: ["TASK_FAILED", "TASK_KILLED", "TASK_LOST", "TASK_ERROR"],
    tasks: {
        greetings: {
            priority: 1,
            instances: instances,
            commandInfo: new builder.CommandInfo(null, null, true, command, null, null),
            resources: { cpus: 0.2, mem: 32, ports: 1, disk: 0 },
        },
    },
});

const finished = new Set();
const deadline = setTimeout(() => {
    console.error(`failed: ${finished.size} of ${instances} tasks finished within 60 s`);
    process.exit(1);
}, 60000);

scheduler.on("subscribed", (event) => console.log(`subscribed as ${event.frameworkId}`));
scheduler.on("error", (error) => console.error(`error: ${error.message || JSON.stringify(error)}`));
scheduler.on("update", (status) => {
    const update = status.status || status;
    console.log(`${update.task_id.value}: ${update.state}`);
    if (update.state === "TASK_FINISHED") {
        finished.add(update.task_id.value);
    }
    if (finished.size === instances) {
        clearTimeout(deadline);
        // Leaves time for the last acknowledgement before the teardown.
        setTimeout(() => {
            scheduler.teardown();
            setTimeout(() => process.exit(0), 500);
        }, 500);
    }
});
scheduler.on("ready", () => scheduler.subscribe());
