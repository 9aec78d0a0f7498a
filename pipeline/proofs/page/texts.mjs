// The page's texts in English and German.
//
// The verifier's statements are looked up by their English wording, with # in place of each number or key.
export const LANGUAGE = (globalThis.navigator?.language ?? "en").startsWith("de") ? "de" : "en"

const LABELS = {
  en: {
    title: "Verify a recording",
    lead: "This page checks whether a recording's proof bundle, or a guest's visit file, has been changed since it was signed. The file stays on this computer: the page downloads and uploads nothing.",
    choose: "Choose the proof bundle or visit file",
    drop: "or drop it here, together with the network file if you have one",
    chooseMore: "Choose the network file or another proof bundle",
    dropMore: "or drop it here",
    carried: "The proof bundle included in this page",
    save: "Save the proof bundle included in this page",
    signer: "Public key of the expected signer (optional)",
    reading: "Reading the signed records",
    checking: "Checking the recording",
    intact: "Intact",
    wrongSigner: "Signed with a different key",
    pageOnly: "Only the proof bundle inside the chosen page was checked. That page's own code was not checked, and could show something else.",
    blankPage: "This file is a verification page that contains no proof bundle. Choose the proof bundle that came with it.",
    trusted: "It is signed with the key that you entered.",
    otherSigner: "The proof bundle has not been changed since it was signed, but it was not signed with the key that you entered.",
    unknown: "The signer's identity has not been checked. Compare the signer's key with one that you obtained from a source you trust.",
    damaged: "Not valid",
    damagedWhy: "The proof bundle has been changed or damaged. Its content proves nothing.",
    notBundle: "This file is not a proof bundle, or it is incomplete. Proof bundles are created with lucid-node export. If you received a ZIP file, extract the bundle from it first.",
    visit: "This is a visit file: a guest's copy of what the owner of a shared desktop sent. The signer is that owner.",
    visitOtherSigner: "The visit file has not been changed since it was signed, but it was not signed with the key that you entered.",
    visitDamaged: "This video is not a visit file, or it has been changed, converted or cut off. Its content proves nothing.",
    linkGuest: "Guest by link",
    nodeGuest: "Guest by node",
    chat: "Chat (the names are not verified)",
    owner: "owner",
    guest: "guest",
    faults: "Problems found",
    proven: "Proven",
    notProven: "Not proven",
    noted: "Gaps and events",
    details: "Details",
    more: "Further entries not shown:",
    session: "Session",
    key: "Signer's key",
    time: "Recorded",
    clock: "according to the recording computer's clock",
    chunks: "Encrypted parts (chunks)",
    root: "Fingerprint (Merkle root)",
    ended: "Ended early",
    gap: "s missing:",
    streams: ["video", "activity log", "sound"],
    deleted: "The recording was deleted",
    playable: "Can be played by",
    passphrase: "anyone who has its passphrase",
    policy: "Policy for guests, signed before the first guest connected",
    giver: "This page is only as trustworthy as the person who gave it to you. If that person also made the recording, get the page from an independent Lucid installation, or repeat the check with lucid-node verify.",
    unreadable: "This file cannot be read. If it is still being copied, or is on a USB stick or network drive, copy it to this computer first.",
    timestamps: "Timestamps from independent authorities (RFC 3161)",
    stamped: { opening: "The start existed no later than", head: "An intermediate state existed no later than", manifest: "The whole recording existed no later than" },
    authority: "Confirmed by",
    stampRoot: { pinned: "its root certificate is built into Lucid", supplied: "its root certificate is one that you chose" },
    unknownRoot: "The bundle contains timestamps that lead to no trusted root certificate. They prove nothing. If you trust their authority, also choose its root certificate (a PEM file). Obtain that file from the authority itself.",
    isRoot: "This is a certificate file. Now choose the proof bundle.",
    anchors: "Timestamps in the network's blockchain (anchors)",
    opened: "Start registered on",
    closed: "End registered on",
    headed: "Intermediate states registered:",
    stretch: "Longest interval between two timestamps, in seconds:",
    none: "The bundle contains no timestamps from a network, so its times are not independently confirmed.",
    unchecked: "The bundle contains timestamps from a network. To check them, also choose the network file. Obtain that file from a source you trust.",
    other: "The bundle's timestamps come from a different network than the network file that you chose. To check them, choose that network's file.",
    noVoters: "The timestamps have not been verified: their proof starts at the network's recent voters. Also choose a list of voter sets, created by you or someone you trust with lucid-node checkpoint show CHECKPOINT --network NETWORK --voters-out FILE.",
    otherVoters: "The timestamps have not been verified: their proof passes through none of the voter sets in your list. Get a newer list, and distrust the bundle if that does not help.",
    isVoters: "This is a list of voter sets. Now choose the proof bundle and the network file.",
    badVoters: "This list of voter sets is damaged. Create it again with lucid-node checkpoint show.",
    isNetwork: "This is a network file. Now choose the proof bundle.",
    badNetwork: "This network file is damaged or not validly signed. Ask the network's operator for a new copy.",
    badKey: "A key consists of 64 characters (0–9 and a–f), as printed by lucid-node keys show.",
  },
  de: {
    title: "Aufzeichnung prüfen",
    lead: "Diese Seite prüft, ob die Nachweisdatei einer Aufzeichnung oder die Besuchsdatei eines Gastes seit ihrer Signierung verändert wurde. Die Datei bleibt auf diesem Computer: Die Seite lädt nichts herunter und nichts hoch.",
    choose: "Nachweisdatei oder Besuchsdatei auswählen",
    drop: "oder hier ablegen, zusammen mit der Netzwerkdatei, falls vorhanden",
    chooseMore: "Netzwerkdatei oder eine andere Nachweisdatei auswählen",
    dropMore: "oder hier ablegen",
    carried: "Die in dieser Seite enthaltene Nachweisdatei",
    save: "Die in dieser Seite enthaltene Nachweisdatei speichern",
    signer: "Öffentlicher Schlüssel des erwarteten Unterzeichners (optional)",
    reading: "Die signierten Angaben werden gelesen",
    checking: "Die Aufzeichnung wird geprüft",
    intact: "Unversehrt",
    wrongSigner: "Mit einem anderen Schlüssel signiert",
    pageOnly: "Geprüft wurde nur die Nachweisdatei in der gewählten Seite. Der Programmcode jener Seite wurde nicht geprüft und könnte etwas anderes anzeigen.",
    blankPage: "Diese Datei ist eine Prüfseite ohne Nachweisdatei. Wählen Sie die zugehörige Nachweisdatei aus.",
    trusted: "Die Datei ist mit dem von Ihnen eingegebenen Schlüssel signiert.",
    otherSigner: "Die Nachweisdatei wurde seit ihrer Signierung nicht verändert, ist aber nicht mit dem von Ihnen eingegebenen Schlüssel signiert.",
    unknown: "Die Identität des Unterzeichners wurde nicht geprüft. Vergleichen Sie den Schlüssel des Unterzeichners mit einem Schlüssel aus vertrauenswürdiger Quelle.",
    damaged: "Nicht gültig",
    damagedWhy: "Die Nachweisdatei wurde verändert oder beschädigt. Ihr Inhalt beweist nichts.",
    notBundle: "Diese Datei ist keine Nachweisdatei oder ist unvollständig. Nachweisdateien werden mit lucid-node export erstellt. Falls Sie eine ZIP-Datei erhalten haben, entpacken Sie diese zuerst.",
    visit: "Dies ist eine Besuchsdatei: die Kopie eines Gastes von dem, was der Eigentümer eines freigegebenen Desktops gesendet hat. Der Unterzeichner ist dieser Eigentümer.",
    visitOtherSigner: "Die Besuchsdatei wurde seit ihrer Signierung nicht verändert, ist aber nicht mit dem von Ihnen eingegebenen Schlüssel signiert.",
    visitDamaged: "Dieses Video ist keine Besuchsdatei oder wurde verändert, umgewandelt oder abgeschnitten. Sein Inhalt beweist nichts.",
    linkGuest: "Gast per Link",
    nodeGuest: "Gast per Knoten",
    chat: "Chat (die Namen sind nicht geprüft)",
    owner: "Eigentümer",
    guest: "Gast",
    faults: "Festgestellte Fehler (auf Englisch, im Wortlaut von lucid-node verify)",
    proven: "Nachgewiesen",
    notProven: "Nicht nachgewiesen",
    noted: "Lücken und Ereignisse",
    details: "Einzelheiten",
    more: "Weitere, nicht angezeigte Einträge:",
    session: "Sitzung",
    key: "Schlüssel des Unterzeichners",
    time: "Aufgezeichnet",
    clock: "laut Uhr des aufzeichnenden Computers",
    chunks: "Verschlüsselte Teile (Chunks)",
    root: "Fingerabdruck (Merkle-Wurzel)",
    ended: "Vorzeitig beendet",
    gap: "s fehlen:",
    streams: ["Video", "Aktivitätsprotokoll", "Ton"],
    deleted: "Die Aufzeichnung wurde gelöscht",
    playable: "Abspielbar für",
    passphrase: "alle, die die Passphrase kennen",
    policy: "Richtlinie für Gäste, signiert vor der ersten Verbindung eines Gastes",
    giver: "Diese Seite ist nur so vertrauenswürdig wie die Person, von der Sie sie erhalten haben. Hat diese Person auch die Aufzeichnung erstellt, beziehen Sie die Seite aus einer unabhängigen Lucid-Installation oder wiederholen Sie die Prüfung mit lucid-node verify.",
    unreadable: "Diese Datei kann nicht gelesen werden. Falls sie noch kopiert wird oder auf einem USB-Stick oder Netzlaufwerk liegt, kopieren Sie sie zuerst auf diesen Computer.",
    timestamps: "Zeitstempel unabhängiger Dienste (RFC 3161)",
    stamped: { opening: "Der Beginn existierte spätestens am", head: "Ein Zwischenstand existierte spätestens am", manifest: "Die gesamte Aufzeichnung existierte spätestens am" },
    authority: "Bestätigt von",
    stampRoot: { pinned: "das Stammzertifikat ist in Lucid enthalten", supplied: "das Stammzertifikat haben Sie ausgewählt" },
    unknownRoot: "Die Nachweisdatei enthält Zeitstempel ohne vertrauenswürdiges Stammzertifikat. Sie beweisen nichts. Wenn Sie dem Dienst vertrauen, wählen Sie zusätzlich sein Stammzertifikat (eine PEM-Datei) aus. Beziehen Sie diese Datei vom Dienst selbst.",
    isRoot: "Dies ist eine Zertifikatsdatei. Wählen Sie nun die Nachweisdatei aus.",
    anchors: "Zeitstempel in der Blockchain des Netzwerks (Anker)",
    opened: "Beginn registriert am",
    closed: "Ende registriert am",
    headed: "Registrierte Zwischenstände:",
    stretch: "Längster Abstand zwischen zwei Zeitstempeln, in Sekunden:",
    none: "Die Nachweisdatei enthält keine Zeitstempel eines Netzwerks. Ihre Zeitangaben sind daher nicht unabhängig bestätigt.",
    unchecked: "Die Nachweisdatei enthält Zeitstempel eines Netzwerks. Um sie zu prüfen, wählen Sie zusätzlich die Netzwerkdatei aus. Beziehen Sie diese aus vertrauenswürdiger Quelle.",
    other: "Die Zeitstempel stammen aus einem anderen Netzwerk als die gewählte Netzwerkdatei. Um sie zu prüfen, wählen Sie die Datei jenes Netzwerks aus.",
    noVoters: "Die Zeitstempel wurden nicht geprüft: Ihr Nachweis beginnt bei den neueren stimmberechtigten Computern des Netzwerks. Wählen Sie zusätzlich eine Liste der Stimmberechtigten aus, die Sie oder eine Person Ihres Vertrauens mit lucid-node checkpoint show CHECKPOINT --network NETWORK --voters-out FILE erstellt haben.",
    otherVoters: "Die Zeitstempel wurden nicht geprüft: Ihr Nachweis enthält keine der Gruppen von Stimmberechtigten aus Ihrer Liste. Besorgen Sie eine neuere Liste, und misstrauen Sie der Nachweisdatei, falls das nicht hilft.",
    isVoters: "Dies ist eine Liste der Stimmberechtigten. Wählen Sie nun die Nachweisdatei und die Netzwerkdatei aus.",
    badVoters: "Diese Liste der Stimmberechtigten ist beschädigt. Erstellen Sie sie mit lucid-node checkpoint show neu.",
    isNetwork: "Dies ist eine Netzwerkdatei. Wählen Sie nun die Nachweisdatei aus.",
    badNetwork: "Diese Netzwerkdatei ist beschädigt oder nicht gültig signiert. Bitten Sie den Betreiber des Netzwerks um eine neue Kopie.",
    badKey: "Ein Schlüssel besteht aus 64 Zeichen (0–9 und a–f), wie lucid-node keys show ihn ausgibt.",
  },
}

// A statement without `en` is shown as it is. Those about the chain's finality have a fixed wording in the protocol's
// test vectors, so the page explains them in plainer words.
const STATEMENTS = {
  "that the session's opening existed no later than #-#-# #:#:# UTC, according to a timestamp authority": {
    de: "dass der Beginn der Sitzung laut einem Zeitstempeldienst spätestens am #-#-# um #:#:# UTC existierte",
  },
  "that the recording up to head # existed no later than #-#-# #:#:# UTC, according to a timestamp authority": {
    de: "dass die Aufzeichnung bis zum Zwischenstand # laut einem Zeitstempeldienst spätestens am #-#-# um #:#:# UTC existierte",
  },
  "that the whole recording existed no later than #-#-# #:#:# UTC, according to a timestamp authority": {
    de: "dass die gesamte Aufzeichnung laut einem Zeitstempeldienst spätestens am #-#-# um #:#:# UTC existierte",
  },
  "that it was not recorded earlier, or that no other version of it was timestamped too": {
    de: "dass nicht schon früher aufgezeichnet wurde oder dass keine andere Fassung ebenfalls einen Zeitstempel erhielt",
  },
  "that the timestamp authority was honest and its certificate has not been revoked": {
    de: "dass der Zeitstempeldienst ehrlich war und sein Zertifikat nicht widerrufen wurde",
  },
  "when the recording was finished: its manifest has no timestamp from a trusted authority": {
    de: "wann die Aufzeichnung beendet wurde: Ihr Abschlussprotokoll hat keinen Zeitstempel eines vertrauenswürdigen Dienstes",
  },
  "anything by the timestamps that lead to no trusted root certificate (#)": {
    de: "was die Zeitstempel ohne vertrauenswürdiges Stammzertifikat (#) behaupten",
  },
  "that the encrypted recording has all its signed parts, unchanged and in their original order": {
    de: "dass die verschlüsselte Aufzeichnung alle signierten Teile enthält, unverändert und in der ursprünglichen Reihenfolge",
  },
  "that the signer certified this session and closed it with this fingerprint of its content (Merkle root)": {
    de: "dass der Unterzeichner diese Sitzung bestätigt und mit diesem Fingerabdruck ihres Inhalts (Merkle-Wurzel) abgeschlossen hat",
  },
  "that the holder of key # signed the recording notice and was a guest according to the signer": {
    de: "dass der Inhaber des Schlüssels # den Hinweis auf die Aufzeichnung signiert hat und laut Unterzeichner Gast war",
  },
  "that the holder of key # signed the recording notice and was an observer according to the signer": {
    de: "dass der Inhaber des Schlüssels # den Hinweis auf die Aufzeichnung signiert hat und laut Unterzeichner Beobachter war",
  },
  "that key # came by link and was a guest according to the signer": {
    de: "dass der Schlüssel # laut Unterzeichner per Link kam und Gast war",
  },
  "that key # came by link and was an observer according to the signer": {
    de: "dass der Schlüssel # laut Unterzeichner per Link kam und Beobachter war",
  },
  "that the guest by link with key # agreed to or saw anything: the owner served the page that made this key, so its signatures prove nothing against the guest": {
    de: "dass der Gast per Link mit dem Schlüssel # zugestimmt oder etwas gesehen hat: Der Schlüssel stammt von einer Seite, die der Eigentümer ausgeliefert hat, daher beweisen seine Signaturen nichts gegen den Gast",
  },
  "that the signer sent this file's content to the guest by link with key # (video frames: #, chat lines: #)": {
    de: "dass der Unterzeichner den Inhalt dieser Datei an den Gast per Link mit dem Schlüssel # gesendet hat (Videobilder: #, Chatzeilen: #)",
  },
  "that the signer sent this file's content to the guest by node with key # (video frames: #, chat lines: #)": {
    de: "dass der Unterzeichner den Inhalt dieser Datei an den Gast per Knoten mit dem Schlüssel # gesendet hat (Videobilder: #, Chatzeilen: #)",
  },
  "that the signer dated the frames from #-#-# #:#:# UTC to #-#-# #:#:# UTC": {
    de: "dass der Unterzeichner die Bilder auf die Zeit von #-#-# #:#:# UTC bis #-#-# #:#:# UTC datiert hat",
  },
  "that the signer countersigned the guest's receipts (frames shown: #, frames only received: #)": {
    de: "dass der Unterzeichner die Quittungen des Gastes gegengezeichnet hat (angezeigte Bilder: #, nur empfangene Bilder: #)",
  },
  "that nothing else was sent: a guest can leave out blocks, whole connections and the end of the visit": {
    de: "dass nichts weiter gesendet wurde: Ein Gast kann Blöcke, ganze Verbindungen und das Ende des Besuchs weglassen",
  },
  "when it was sent: the times come from the owner's clock alone": {
    de: "wann gesendet wurde: Die Zeitangaben stammen allein von der Uhr des Eigentümers",
  },
  "who wrote a guest's chat lines: only the owner signed them": {
    de: "wer die Chatzeilen eines Gastes geschrieben hat: Nur der Eigentümer hat sie signiert",
  },
  "gap before the first frame (missing blocks: #)": {
    de: "Lücke vor dem ersten Bild (fehlende Blöcke: #)",
  },
  "gap after #-#-# #:#:# UTC (missing blocks: #)": {
    de: "Lücke nach #-#-# #:#:# UTC (fehlende Blöcke: #)",
  },
  "further gaps that are not listed: #": {
    de: "weitere, nicht aufgeführte Lücken: #",
  },
  "times that the guest reconnected: #": {
    de: "erneute Verbindungen des Gastes: #",
  },
  "further chat lines that are signed but not listed: #": {
    de: "weitere signierte, aber nicht aufgeführte Chatzeilen: #",
  },
  "signed items that this version cannot display: #": {
    de: "signierte Einträge, die diese Version nicht anzeigen kann: #",
  },
  "receipts that are invalid or not for the video, and were not counted: #": {
    de: "nicht gezählte Quittungen, die ungültig sind oder nicht das Video betreffen: #",
  },
  "who used a guest's key, and whether that person read the notice or looked at the screen": {
    de: "wer den Schlüssel eines Gastes benutzt hat und ob diese Person den Hinweis gelesen oder auf den Bildschirm gesehen hat",
  },
  "that the recording still exists: this bundle contains only its signed records": {
    de: "dass die Aufzeichnung noch existiert: Diese Datei enthält nur die signierten Angaben dazu",
  },
  "what its policy allowed: the recorder crashed before the policy was added to the manifest": {
    de: "was die Richtlinie erlaubte: Das Aufzeichnungsprogramm stürzte ab, bevor sie in das Abschlussprotokoll aufgenommen wurde",
  },
  "what was recorded: the recording was deleted": {
    de: "was aufgezeichnet wurde: Die Aufzeichnung wurde gelöscht",
  },
  "that the recording shows what was really on the screen": {
    de: "dass die Aufzeichnung zeigt, was tatsächlich auf dem Bildschirm zu sehen war",
  },
  "when it was recorded: the times are not confirmed by an anchor or a witness": {
    en: "when it was recorded: the times are not confirmed by a network's timestamp or a witness",
    de: "wann aufgezeichnet wurde: Die Zeitangaben sind weder durch den Zeitstempel eines Netzwerks noch durch einen Zeugen bestätigt",
  },
  "who the signer is, unless you compare the signer's key with one that you trust": {
    de: "wer der Unterzeichner ist, solange Sie den Schlüssel nicht mit einem aus vertrauenswürdiger Quelle vergleichen",
  },
  "a history in which the genesis Server and its successors were honest contains this anchor": {
    en: "that the network's blockchain contains this timestamp, provided that the network's founding server and its successors were honest",
    de: "dass die Blockchain des Netzwerks diesen Zeitstempel enthält, sofern der Gründungsserver des Netzwerks und seine Nachfolger ehrlich waren",
  },
  "a history in which the voters of the checkpoint of HOUR # and their successors were honest contains this anchor": {
    en: "that the network's blockchain contains this timestamp, provided that the voters of epoch #, who are on your list, and their successors were honest",
    de: "dass die Blockchain des Netzwerks diesen Zeitstempel enthält, sofern die Stimmberechtigten der Epoche # aus Ihrer Liste und ihre Nachfolger ehrlich waren",
  },
  "that the final chain contains this anchor, unless its voters signed a second history": {
    en: "that the network's blockchain contains this timestamp, unless its voters signed a second history",
    de: "dass die Blockchain des Netzwerks diesen Zeitstempel enthält, sofern die stimmberechtigten Computer keinen zweiten Verlauf signiert haben",
  },
  "that the voters were honest until epoch #: the network began under rules #, and only its later voters needed two thirds of all votes": {
    de: "dass die stimmberechtigten Computer bis Epoche # ehrlich waren: Das Netzwerk begann mit Regelversion #, und erst danach waren zwei Drittel aller Stimmen nötig",
  },
  "that the founder is honest: the network began with the founder as its only voter, so the founder's key alone can sign a second history from the start": {
    de: "dass der Gründer ehrlich ist: Anfangs war nur er stimmberechtigt, daher kann sein Schlüssel allein einen zweiten Verlauf von Beginn an signieren",
  },
  "that the only voter was honest: in epoch # one node voted alone, so you trust that node": {
    de: "dass der einzige stimmberechtigte Computer ehrlich war: In Epoche # stimmte er allein ab, Sie vertrauen also diesem Computer",
  },
  "that one of two voters was honest: in epoch # there were two, and together they could make a second history": {
    de: "dass einer von zwei stimmberechtigten Computern ehrlich war: In Epoche # waren es zwei, und gemeinsam konnten sie einen zweiten Verlauf erzeugen",
  },
  "that all three voters were honest: in epoch # there were three, so a single liar could make a second history, and its two signatures would prove it": {
    de: "dass alle drei stimmberechtigten Computer ehrlich waren: In Epoche # waren es drei, daher konnte ein einzelner Betrüger einen zweiten Verlauf erzeugen, was seine beiden Signaturen beweisen würden",
  },
  "that fewer than # of # voters lied: with four or more voters, at least that many would have to sign a second history, and their signatures would prove it": {
    de: "dass weniger als # von # stimmberechtigten Computern betrogen haben: Ab vier Computern müssten mindestens so viele einen zweiten Verlauf signieren, was ihre Signaturen beweisen würden",
  },
  "hand-overs from the voters of the trust point to those who voted: #": {
    en: "that the computers which confirmed it derive their voting rights from the trusted voters (handovers in between: #)",
    de: "dass die bestätigenden Computer ihr Stimmrecht von den Stimmberechtigten ableiten, denen Sie vertrauen (Übergaben dazwischen: #)",
  },
  "the checkpoint of HOUR # is final: # and # of # voters agreed": {
    en: "that checkpoint # of the blockchain is final: in two rounds, # and # of # voting computers confirmed it",
    de: "dass Kontrollpunkt # der Blockchain endgültig ist: In zwei Runden haben ihn # und # von # stimmberechtigten Computern bestätigt",
  },
  "headers from the block of slot # to that checkpoint: #": {
    en: "that an unbroken sequence of blocks leads from time slot # to that checkpoint (blocks: #)",
    de: "dass eine lückenlose Folge von Blöcken vom Zeitfenster # zu diesem Kontrollpunkt führt (Blöcke: #)",
  },
  "over two thirds of all voters agreed each time, and so of the active, whoever they were": {
    en: "that more than two thirds of all voting computers agreed each time, and therefore also of those that were active",
    de: "dass jedes Mal mehr als zwei Drittel aller stimmberechtigten Computer zustimmten, und damit auch der aktiven",
  },
  "that the owner opened the session in slot #, and its key existed by then": {
    de: "dass der Eigentümer die Sitzung im Zeitfenster # eröffnet hat und ihr Schlüssel zu diesem Zeitpunkt existierte",
  },
  "that the chunks covered by # of the session's heads were sealed no later than the slots that anchored them": {
    en: "that the parts of the recording covered by its registered intermediate states (#) existed no later than their timestamps",
    de: "dass die von den registrierten Zwischenständen (#) erfassten Teile der Aufzeichnung spätestens zu deren Zeitstempeln existierten",
  },
  "that the session was closed with this manifest in slot # and has not changed since": {
    de: "dass die Sitzung im Zeitfenster # mit diesem Abschlussprotokoll beendet und seitdem nicht verändert wurde",
  },
  "that era keys were erased: who holds those of a past quorum can make another history": {
    en: "that old voting keys were erased: anyone who has the keys of a past majority could forge a different blockchain",
    de: "dass alte Abstimmungsschlüssel gelöscht wurden: Wer die Schlüssel einer früheren Mehrheit besitzt, könnte eine andere Blockchain fälschen",
  },
  "who of the voters was active, or expelled: at the least # of all # agreed": {
    en: "which voting computers were active or had been expelled: at least # of all # agreed",
    de: "welche stimmberechtigten Computer aktiv oder ausgeschlossen waren: Mindestens # von insgesamt # stimmten zu",
  },
  "that the Server signed no second history: among fewer than seven voters its vote decides": {
    en: "that the network's founding server did not also sign a different blockchain: with fewer than seven voting computers, its vote is decisive",
    de: "dass der Gründungsserver des Netzwerks nicht auch eine andere Blockchain signiert hat: Bei weniger als sieben stimmberechtigten Computern ist seine Stimme ausschlaggebend",
  },
  "that the chain has no other heads for this session: the exporter can omit anchors": {
    en: "that no further intermediate states were registered: the person who created this bundle could have omitted timestamps",
    de: "dass keine weiteren Zwischenstände registriert wurden: Wer diese Datei erstellt hat, konnte Zeitstempel weglassen",
  },
  "anything before the session's opening was anchored": {
    en: "anything that happened before the start of the session was registered",
    de: "was vor der Registrierung des Sitzungsbeginns geschah",
  },
  "any time more precise than a slot": {
    en: "any time more precise than one time slot of the blockchain",
    de: "Zeitangaben, die genauer sind als ein Zeitfenster der Blockchain",
  },
  "that the session ended: its close is not anchored": {
    en: "that the session ended: its end is not registered in the blockchain",
    de: "dass die Sitzung beendet wurde: Ihr Ende ist nicht in der Blockchain registriert",
  },
}

export const label = (name) => LABELS[LANGUAGE][name]

/** Returns a statement of the verifier in the reader's language, or unchanged if there is no translation. */
export function translate(statement) {
  const placeholders = /[0-9a-f]{64}|\d+/g
  const translation = STATEMENTS[statement.replace(placeholders, "#")]?.[LANGUAGE]
  const values = statement.match(placeholders) ?? []
  return translation ? translation.replace(/#/g, () => values.shift()) : statement
}
