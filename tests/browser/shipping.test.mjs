// The React template in production: the guide's commands, and deploys and rollbacks under load behind nginx.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { after, before, test } from 'node:test';
import { promisify } from 'node:util';

import { launch, open, sound } from '../dashboard/browser.mjs';
import { Host, until } from '../dashboard/hosts.mjs';
import { ownPort } from '../dashboard/ports.mjs';
import { eventually, PIXEL, signIn } from './site.mjs';

const CHANGES = process.env.GRANARY_SOAK_SIZE === '1' ? 20 : 4;
const projects = join(import.meta.dirname, '../../projects');
const [project, kept] = [join(projects, 'todo'), join(projects, 'kept')];
const directory = mkdtempSync(join(tmpdir(), 'granary-shipping-'));
const token = randomBytes(16).toString('hex');
process.env.GRANARY_TOKEN = token;
process.env.PATH = `${dirname(process.env.GRANARY)}:${process.env.PATH}:/usr/sbin`;
const hosts = [];
let browser, nginx;

function write(name, text) {
  writeFileSync(join(directory, name), text, { mode: 0o600 });
  return join(directory, name);
}

async function shell(line, host, cwd = project) {
  const env = { ...process.env, GRANARY_HOST: host?.url };
  const { stdout, stderr } = await promisify(execFile)('sh', ['-c', line], { cwd, env });
  return stdout + stderr;
}

const edit = (path, from, to) =>
  writeFileSync(join(project, path), readFileSync(join(project, path), 'utf8').replace(from, to));

const flags = [
  ['--token-file', write('tokens', `ops ${token} admin\n`)],
  ['--secret-key-file', write('key', randomBytes(32).toString('hex'))],
  ['--app-listen', '127.0.0.1:0'],
].flat();

before(async () => {
  mkdirSync(projects, { recursive: true });
  rmSync(project, { recursive: true, force: true });
  browser = await launch();
});

after(async () => {
  await browser?.close();
  nginx?.kill();
  await Promise.all(hosts.map((host) => host.end()));
  if (existsSync(join(project, 'node_modules')) && !existsSync(kept)) renameSync(join(project, 'node_modules'), kept);
  rmSync(directory, { recursive: true });
});

test('the four commands of the guide put the template on HTTPS', async (t) => {
  const names = '-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE';
  await shell(
    `openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=a -keyout k.pem -out c.pem ${names}`,
    null,
    directory,
  );
  const [certificate, key] = [join(directory, 'c.pem'), join(directory, 'k.pem')];
  process.env.GRANARY_CA_FILE = certificate;
  const host = await Host.start('--alone', ...flags, '--tls-cert', certificate, '--tls-key', key);
  t.after(() => host.end());

  const guide = readFileSync(join(process.env.GRANARY_DOCS, 'guides/shipping.md'), 'utf8');
  const lines = guide.match(/```sh\n(granary new .*?)\n```/s)[1].split('\n');
  const [create, install, grant, deploy, ...more] = lines.map((line) => line.replace(/ *#.*/, ''));
  assert.deepEqual(more, []);
  await shell(create, host, projects);
  // The packages of the last run save a download.
  if (existsSync(kept)) renameSync(kept, join(project, 'node_modules'));
  await shell(`${install} --prefer-offline --no-audit --no-fund`, host);
  await shell(`${grant} --yes`, host);
  const [, url] = (await shell(deploy, host)).match(/serves the application at (https:\S+)/);

  const settings = { ignoreHTTPSErrors: true };
  const [ann, bob] = [await open(browser, url, settings), await open(browser, url, settings)];
  await signIn(ann, 'ann', 'Create account');
  await ann.getByLabel('New item').fill('Buy tea');
  await ann.keyboard.press('Enter');
  await ann.getByText('Added “Buy tea”').waitFor();
  await ann.getByLabel('Add a photo').setInputFiles({ name: 'tea.png', mimeType: 'image/png', buffer: PIXEL });
  const photo = ann.getByRole('img', { name: 'Buy tea' });
  await eventually(() => photo.evaluate((image) => image.naturalWidth), 1);
  const source = await photo.getAttribute('src');
  const statusFor = (page) => page.evaluate(async (source) => (await fetch(source)).status, source);
  assert.equal(await statusFor(bob), 401);
  await signIn(bob, 'bob', 'Create account');
  assert.equal(await statusFor(bob), 403);
  assert.equal(await bob.locator('li').count(), 0);

  const otherTab = await ann.context().newPage();
  await otherTab.goto(`${url}/a/route/of/the/page`);
  await otherTab.getByText('Connected', { exact: true }).waitFor();
  await ann.getByRole('button', { name: 'Sign out ann' }).click();
  for (const page of [ann, otherTab]) await page.getByLabel('Password').waitFor();
  assert.equal(await statusFor(ann), 401);
  await signIn(ann, 'ann', 'Sign in');
  await eventually(() => ann.locator('main li').allTextContents(), ['Buy tea']);
  assert.deepEqual([...ann.wrong, ...bob.wrong], []);
});

async function startNginx(upstreams) {
  const port = await ownPort();
  const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((it) => `${it}_temp_path ${it};`);
  // Every request goes to the next host, and none is tried twice.
  const settings = `daemon off; master_process off; pid nginx.pid; events {}
    http { access_log off; ${temporary.join(' ')}
      upstream hosts { ${upstreams.map((url) => `server ${new URL(url).host};`).join(' ')} }
      server { listen 127.0.0.1:${port};
        location / { proxy_pass http://hosts; proxy_http_version 1.1; proxy_next_upstream off; proxy_buffering off;
          proxy_set_header host $http_host; proxy_set_header upgrade $http_upgrade; proxy_set_header connection $http_connection; } } }`;
  nginx = spawn('nginx', ['-p', directory, '-e', 'stderr', '-c', write('nginx.conf', settings)], { stdio: 'inherit' });
  const url = `http://127.0.0.1:${port}`;
  await until(() => fetch(`${url}/healthz`).then(Boolean, () => false));
  return url;
}

test(`${CHANGES} deploys and rollbacks behind nginx fail no request and leave no page blank`, async (t) => {
  const shared = [
    ...flags,
    '--cluster-join-after',
    '200ms',
    '--blobs',
    join(directory, 'blobs'),
    '--app-rate',
    '10000',
  ];
  hosts.push(await Host.start(...shared));
  while (hosts.length < 3) hosts.push(await Host.start(...shared, '--join', hosts[0].granary('token').trim()));
  await until(() => hosts.every((host) => host.granary('status').includes('safe to stop: any one host')));
  await shell('granary grant --yes && granary deploy', hosts[0]);
  const url = await startNginx(hosts.map((host) => JSON.parse(host.granary('mount', '--json')).url));

  const writer = await open(browser, url);
  await signIn(writer, 'ann', 'Create account');
  const reader = await writer.context().newPage();
  const counts = { loads: 0, writes: 0, scripts: 0 };
  const failed = [];
  for (const page of [writer, reader]) {
    page.on(
      'response',
      (response) => response.status() >= 400 && failed.push(`${response.status()} ${response.url()}`),
    );
    page.on('requestfailed', (request) => failed.push(`${request.failure().errorText} ${request.url()}`));
    page.on('pageerror', (error) => failed.push(error.message));
  }
  const steps = {
    async loads() {
      await reader.goto(url);
      await reader.getByText('Connected', { exact: true }).waitFor();
    },
    // This tab stays on the first revision's scripts.
    async writes() {
      await writer.evaluate((list) => location.assign(`#list=${list}`), Math.floor(counts.writes / 100));
      await writer.getByRole('heading', { name: `${Math.floor(counts.writes / 100)}` }).waitFor();
      await writer.getByLabel('New item').fill(`item ${counts.writes}`);
      await writer.keyboard.press('Enter');
      await writer.getByText(`Added “item ${counts.writes}”`).waitFor();
    },
    async scripts() {
      const [script] = (await (await fetch(url)).text()).match(/\/assets\/[^"]+\.js/);
      const response = await fetch(url + script);
      assert.ok(response.ok && (await response.text()).includes('Sign out'), `${response.status} ${script}`);
    },
  };
  let isOver = false;
  const load = Object.entries(steps).map(async ([name, step]) => {
    for (; !isOver; counts[name]++) {
      await step().catch((error) => failed.push(`${name}: ${error.message}`));
      await new Promise((wake) => setTimeout(wake, name === 'scripts' ? 20 : 300));
    }
  });
  const title = async (page) => {
    await page.goto(url);
    return page.locator('nav h2').textContent();
  };
  try {
    const checker = await writer.context().newPage();
    for (let change = 0; change < CHANGES; change += 2) {
      edit('web/App.tsx', /<h2>.*<\/h2>/, `<h2>Lists ${change}</h2>`);
      edit('src/board.ts', /MAX_ITEMS = \d+/, `MAX_ITEMS = ${300 + change}`);
      await shell('granary deploy', hosts[change % 3]);
      await eventually(() => title(checker), `Lists ${change}`);
      await shell('granary rollback', hosts[(change + 1) % 3]);
      await eventually(() => title(checker), 'Lists');
    }
  } finally {
    isOver = true;
    await Promise.all(load);
  }
  t.diagnostic(JSON.stringify(counts));
  assert.deepEqual([...failed, ...writer.wrong], []);
  assert.ok(Object.values(counts).every((count) => count > 0));
});

test('the dashboard shows the application', async () => {
  const page = await open(browser, hosts[1].url);
  await page.getByLabel('Token', { exact: true }).fill(token);
  await page.keyboard.press('Enter');
  await page.getByRole('link', { name: 'Application' }).click();
  const { url } = JSON.parse(hosts[1].granary('mount', '--json'));
  for (const text of [url, '/photos/{board}', '/index.html']) await page.getByText(text, { exact: true }).waitFor();
  await sound(page, 'application');
  await page.getByRole('link', { name: 'todo-session' }).click();
  await page.getByText('HTTP handler').waitFor();
});
