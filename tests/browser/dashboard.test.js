// The dashboard in headless Chromium. `driftless`, `chromium`, `promtool` and a `python3` with the package must be on the PATH.
// With SCREENSHOTS set to a folder, a picture of each view is saved there.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, before, test } from "node:test";

import axe from "axe-core";
import { chromium } from "playwright-core";

const MARKUP = "</script><img src=x onerror=a()>";
const ROOT = join(import.meta.dirname, "../..");
const TEXT = join(ROOT, "compute/data/tinyshakespeare.txt");
const folder = mkdtempSync(join(tmpdir(), "driftless-"));
const nodes = [];
let browser, addresses;

const words = (peer, ...rest) => ["--json", "--dir", join(folder, peer), ...rest];
const run = (...all) => JSON.parse(execFileSync("driftless", words(...all)));

// Starts a node, and returns its first event of this name.
function start(wanted, ...all) {
  const flags = ["--listen", "127.0.0.1:0", "--no-upnp", "--threads", "1", "--least-step", "100000"];
  return launch(wanted, "driftless", words(...all, ...flags));
}

function launch(wanted, program, all) {
  const node = spawn(program, all, { stdio: ["ignore", "pipe", "ignore"] });
  nodes.push(node);
  return new Promise((resolve, reject) => {
    node.on("exit", reject);
    createInterface(node.stdout).on("line", (line) => JSON.parse(line).event === wanted && resolve(JSON.parse(line)));
  });
}

before(async () => {
  const model = ["--model", "gpt:2-2-32-32", "--period", "4", "--batch", "4", "--stop-at", "2M"];
  const { invitation } = await start("founded", "a", "new", "plays", "--data", TEXT, ...model);
  run("b", "set", "--name", MARKUP);
  await start("announced", "b", "join", invitation);
  addresses = run("a", "dashboard");
  const executablePath = execFileSync("which", ["chromium"]).toString().trim();
  browser = await chromium.launch({ executablePath });
});

after(async () => {
  await browser?.close();
  await Promise.all(nodes.map((node) => node.kill("SIGKILL") && once(node, "exit")));
  rmSync(folder, { recursive: true });
});

// Opens the page, runs `use`, and checks that nothing went wrong meanwhile.
async function withPage(options, use) {
  const [page, problems] = [await browser.newPage(options), []];
  page.setDefaultTimeout(120_000);
  page.on("console", (message) => message.type() === "error" && problems.push(message.text()));
  page.on("pageerror", (error) => problems.push(error.message));
  page.on("request", (request) => request.url().startsWith(addresses.url) || problems.push(request.url()));
  await page.goto(addresses.url);
  await page.getByRole("table").filter({ hasText: "Role" }).getByText(MARKUP).waitFor();
  await use(page);
  await page.close();
  assert.deepEqual(problems, []);
}

async function checkLayout(page, name) {
  assert.equal(await page.locator("img").count(), 0);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate(() => axe.run());
  assert.deepEqual(violations.map(({ id, nodes }) => [id, nodes[0].html]), []);
  if (process.env.SCREENSHOTS) await page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}.png`), fullPage: true });
}

for (const [width, colorScheme] of [[360, "light"], [360, "dark"], [1200, "light"], [1200, "dark"]]) {
  test(`it fits ${width} pixels and is accessible in ${colorScheme} mode`, () =>
    withPage({ viewport: { width, height: 800 }, colorScheme }, (page) => checkLayout(page, `${width}-${colorScheme}`)));
}

test("the keyboard pauses, sets limits and lets the model write", () =>
  withPage({}, async (page) => {
    await page.keyboard.press("Tab");
    await page.keyboard.press("Enter");
    await page.locator(".state", { hasText: /^paused/ }).waitFor();
    await page.locator("li code", { hasText: /^driftless resume --dir \S+$/ }).waitFor();
    assert.doesNotMatch(await page.locator(".lines").innerText(), / left/);
    await page.keyboard.press("Enter");
    await page.getByRole("button", { name: "Pause" }).waitFor();

    for (const [value, outcome] of [["lots", /Not saved. Traffic a month "lots"/], ["5GB", "Saved."]]) {
      await page.getByLabel("Traffic a month").fill(value);
      await page.keyboard.press("Enter");
      await page.getByText(outcome, { exact: true }).waitFor();
      assert.equal(await page.locator("[aria-invalid]").count(), Number(value === "lots"));
    }
    assert.equal(run("a", "set").limits.monthly, "5GB");
    await page.getByLabel("Disk").fill("1");
    assert.equal(await page.locator("#saved").innerText(), "");

    await page.getByLabel("Prompt").fill("ROMEO:");
    await page.keyboard.press("Enter");
    await page.locator("output", { hasText: /^ROMEO:[^]{20}/ }).waitFor();
  }));

test("the validation curve is drawn, and the page says that there is only one voter", () =>
  withPage({}, async (page) => {
    await page.getByText(/only voter/).waitFor();
    await page.waitForFunction(() => {
      const marker = [...document.querySelectorAll(".loss .u-series")].find((row) => /validation/.test(row.textContent));
      const color = getComputedStyle(marker.querySelector(".u-marker")).borderColor.match(/\d+/g).map(Number);
      const canvas = document.querySelector(".loss canvas");
      const { data } = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
      const isOfCurve = (x) =>
        Array.from({ length: canvas.height }, (_, y) => 4 * (y * canvas.width + x)).some(
          (at) => data[at + 3] > 0 && color.every((part, index) => Math.abs(data[at + index] - part) < 4),
        );
      return Array.from({ length: canvas.width }, (_, x) => x).filter(isOfCurve).length > canvas.width / 4;
    });
  }));

test("promtool accepts the metrics", async () => {
  const input = await (await fetch(addresses.metrics)).text();
  assert.match(input, /driftless_session_members\{.*\} 2/);
  execFileSync("promtool", ["check", "metrics"], { input });
});

// Opens a peer's page once it has a validation, checks it against `status`, and returns it with the session's text.
async function validatedPage(peer) {
  const page = await browser.newPage();
  page.setDefaultTimeout(120_000);
  await page.goto(run(peer, "dashboard").url.slice(0, -1));
  await page.getByText(/validation loss \d/).waitFor();
  await page.getByRole("button", { name: "Pause" }).click();
  await page.locator(".state", { hasText: /^paused/ }).waitFor();
  const status = execFileSync("driftless", ["--dir", join(folder, peer), "status"]).toString();
  for (const label of ["model", "members", "my share"]) {
    const [, text] = status.match(new RegExp(`^  ${label} +(.*)`, "m"));
    // A last round may still change the numbers.
    await page.getByText(new RegExp(`^${text.replace(/[()]/g, "\\$&").replace(/[\d.]+/g, "[\\d.]+")}$`)).waitFor();
  }
  await checkLayout(page, peer);
  return [page, await page.locator("#sessions").innerText()];
}

test("a table has its rows, its balanced accuracy and its upload cap, and a node that hangs or dies does not look alive", async () => {
  const table = join(folder, "ward.csv");
  const rows = Array.from({ length: 2000 }, (_, at) => `${(at * 37) % 101}.5,${(at * 11) % 53}.25,${at % 10 ? "no" : "yes"}`);
  writeFileSync(table, ["dose,level,outcome", ...rows].join("\n"));
  await start("founded", "table", "new", "ward", "--data", table, "--private", "--min-sites", "1", "--stop-at", "1M", "--up", "5Mbit");
  const [page, text] = await validatedPage("table");
  assert.match(text, /Rows\s+\d+ of 1000000[^]*balanced accuracy \d[^]*on \d+ samples[^]*My rows per second/);
  assert.doesNotMatch(text, /tokens|nats/i);
  assert.equal(await page.getByLabel("Upload").inputValue(), "5Mbit");

  for (const signal of ["SIGSTOP", "SIGKILL"]) {
    nodes.at(-1).kill(signal);
    await page.locator("#problems code", { hasText: /^driftless run --dir \S+table$/ }).waitFor();
    assert.doesNotMatch(await page.locator("body").innerText(), /online|paused|steps\/s|connected|Resume|Save/);
    if (signal === "SIGKILL") break;
    nodes.at(-1).kill("SIGCONT");
    await page.getByRole("button", { name: "Resume" }).waitFor();
  }
  nodes.pop();
  await page.goto(execFileSync("driftless", ["--dir", join(folder, "table"), "dashboard"], { stdio: "pipe" }).toString());
  assert.match(await page.locator("main").innerText(), /stopped[^]*stays paused[^]*driftless predict ward/);
  await page.close();
});

test("a fine-tuning session has its tokens, and its model writes", async () => {
  const model = ["--from", join(ROOT, "simulations/models/dictionary"), "--lora", "2", "--period", "4"];
  await start("founded", "tuning", "new", "tuned", "--data", TEXT, ...model);
  const [page, text] = await validatedPage("tuning");
  assert.match(text, /Tokens\s+\d+ of \d+[^]*My tokens per second/);
  await page.getByRole("button", { name: "Write" }).click();
  await page.locator("output", { hasText: /^[^]{100}/ }).waitFor();
  await page.close();
});

test("a script has its samples and its own metric", async () => {
  await launch("founded", "python3", [join(import.meta.dirname, "script.py"), join(folder, "script")]);
  const exit = once(nodes.pop(), "exit");
  const [page, text] = await validatedPage("script");
  assert.match(text, /Samples\s+\d+ of 640000000[^]*validation loss 0\.500, dice 0\.7500[^]*on 64 samples/);
  assert.doesNotMatch(text, /tokens|nats|write/i);
  await page.close();
  // The node would outlive its killed script.
  run("script", "stop");
  await exit;
});

// This ends the session, so it comes last.
test("a volunteer sees the finished run in an open tab, and again without a node", async () => {
  const [page, errors] = [await browser.newPage(), []];
  page.setDefaultTimeout(120_000);
  page.on("pageerror", (error) => errors.push(error.message));
  await Promise.all([page.waitForResponse(/last$/), page.goto(run("b", "dashboard").url)]);
  // A tab in the background does not poll.
  await page.evaluate(() => Object.defineProperty(document, "hidden", { value: true, configurable: true }));
  const exit = once(nodes[1], "exit");
  run("a", "change", "--end", `${run("a", "status").tokens + 8000}`);
  assert.deepEqual(await exit, [0, null]);
  await page.evaluate(() => delete document.hidden);
  // The second poll begins after the page has dealt with the first.
  for (const _ of [1, 2]) await page.waitForEvent("requestfailed");

  const checkFinished = async (name) => {
    await page.getByText("complete", { exact: true }).waitFor();
    const text = await page.locator("main").innerText();
    assert.match(text, /validation loss \d\.\d{3}[^]*My share\s+[1-9][^]*driftless export plays[^]*Loss/);
    assert.doesNotMatch(text, /does not answer|has stopped|connected|only voter|Pause| left/);
    assert.ok(text.includes(MARKUP));
    await checkLayout(page, name);
    return text;
  };
  const open = await checkFinished("finished");
  await page.setViewportSize({ width: 360, height: 800 });
  await page.goto(execFileSync("driftless", ["--dir", join(folder, "b"), "dashboard"], { stdio: "pipe" }).toString());
  assert.equal(await checkFinished("stored"), open);
  assert.deepEqual(errors, []);
});
