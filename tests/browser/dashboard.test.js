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

const MARKUP = "<img src=x onerror=alert(1)>";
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

for (const [width, colorScheme] of [[360, "light"], [360, "dark"], [1200, "light"], [1200, "dark"]]) {
  test(`it fits ${width} pixels and is accessible in ${colorScheme} mode`, () =>
    withPage({ viewport: { width, height: 800 }, colorScheme }, async (page) => {
      assert.equal(await page.locator("img").count(), 0);
      assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
      await page.evaluate(axe.source);
      const { violations } = await page.evaluate(() => axe.run());
      assert.deepEqual(violations.map(({ id, nodes }) => [id, nodes[0].html]), []);
      if (process.env.SCREENSHOTS) {
        await page.screenshot({ path: join(process.env.SCREENSHOTS, `${width}-${colorScheme}.png`), fullPage: true });
      }
    }));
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
