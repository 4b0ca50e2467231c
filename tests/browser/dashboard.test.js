// The dashboard in headless Chromium. `driftless`, `chromium` and `promtool` must be on the PATH.
// With SCREENSHOTS set to a folder, a picture of each view is saved there.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, before, test } from "node:test";

import axe from "axe-core";
import { chromium } from "playwright-core";

const MARKUP = "</script><img src=x onerror=a()>";
const folder = mkdtempSync(join(tmpdir(), "driftless-"));
const nodes = [];
let browser, addresses;

const words = (peer, ...rest) => ["--json", "--dir", join(folder, peer), ...rest];
const run = (...all) => JSON.parse(execFileSync("driftless", words(...all)));

// Starts a node, and returns its first event of this name.
function start(wanted, ...all) {
  const flags = ["--listen", "127.0.0.1:0", "--no-upnp", "--threads", "1", "--least-step", "100000"];
  const node = spawn("driftless", words(...all, ...flags), { stdio: ["ignore", "pipe", "ignore"] });
  nodes.push(node);
  return new Promise((resolve, reject) => {
    node.on("exit", reject);
    createInterface(node.stdout).on("line", (line) => JSON.parse(line).event === wanted && resolve(JSON.parse(line)));
  });
}

before(async () => {
  const text = join(import.meta.dirname, "../../compute/data/tinyshakespeare.txt");
  const model = ["--model", "gpt:2-2-32-32", "--period", "4", "--batch", "4", "--stop-at", "2M"];
  const { invitation } = await start("founded", "a", "new", "plays", "--data", text, ...model);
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
    await page.getByText("`driftless resume").waitFor();
    await page.keyboard.press("Enter");
    await page.getByRole("button", { name: "Pause" }).waitFor();

    for (const [value, outcome] of [["lots", /Not saved/], ["5GB", "Saved."]]) {
      await page.getByLabel("Traffic a month").fill(value);
      await page.keyboard.press("Enter");
      await page.getByText(outcome, { exact: true }).waitFor();
    }
    assert.equal(run("a", "set").limits.monthly, "5GB");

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
    assert.match(text, /Validation loss\s+\d\.\d{3}\s+My part\s+[1-9][^]*driftless export plays[^]*Loss in nats/);
    assert.doesNotMatch(text, /does not answer|has stopped|connected|only voter|Pause|Time left/);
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
