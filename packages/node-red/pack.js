// usage: node packages/node-red/pack.js FOLDER
//
// Packs the nodes into FOLDER and prints the file's name. Unlike `npm pack`, this adds the licence texts.

const path = require('node:path');
const { fail } = require('../node/build.js');
const { pack } = require('../release/npm.js');
const manifest = require('./package.json');

const folder = process.argv[2];
if (!folder || folder.startsWith('-')) fail('usage: node packages/node-red/pack.js FOLDER');
pack(folder, { source: __dirname, manifest, files: manifest.files.map((name) => [path.join(__dirname, name), name]) });
