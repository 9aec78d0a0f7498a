// The part of the viewer that test_link_route.py runs without a browser.
export { LinkRoute } from "../../node/sharing/page/src/link/link-route.ts"
export { setUpSession } from "../../node/sharing/page/src/panels/session.ts"
export { loadHash } from "../../node/sharing/page/src/proofs.ts"
export { endVisit, send, startVisit } from "../../node/sharing/page/src/visit/connection.ts"
