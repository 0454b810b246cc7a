module.exports = {
  projects: [
    { name: "tests", testMatch: "*.spec.cjs" },
    { name: "figures", testMatch: "figures.cjs" },
  ],
  outputDir: "../../../target/console",
  reporter: "list",
  workers: 1,
  forbidOnly: true,
  timeout: 300_000,
  expect: { timeout: 30_000 },
  use: {
    launchOptions: { executablePath: process.env.CHROMIUM },
    actionTimeout: 30_000,
    viewport: { width: 1360, height: 850 },
    // An offset from UTC that is no whole hour.
    timezoneId: "Asia/Kolkata",
    // `dev --secure` makes its own CA.
    ignoreHTTPSErrors: true,
    screenshot: "only-on-failure",
  },
};
