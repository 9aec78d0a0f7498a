;; Converts a row of limited-range BT.709 4:2:0 to RGBA, eight pixels at a time. The formula is that of colours.ts, with
;; values scaled by 64 so that they fit into 16 bits.
(module
  (import "picture" "memory" (memory 1))

  ;; The parameters are addresses. Up to seven pixels beyond $end are overwritten.
  (func (export "convertRow") (param $luma i32) (param $blue i32) (param $red i32) (param $pixels i32) (param $end i32)
    (local $y v128) (local $u v128) (local $v v128) (local $redBlue v128) (local $greenAlpha v128)
    (loop $next
      ;; 74.5 * (luma - 16), and 32 for rounding.
      (local.set $y (i16x8.mul (v128.load8x8_u (local.get $luma)) (i16x8.splat (i32.const 149))))
      (local.set $y (i16x8.sub (i16x8.shr_u (local.get $y) (i32.const 1)) (i16x8.splat (i32.const 1160))))
      ;; 256 * (chroma - 128), each value twice.
      (local.set $u (v128.xor (i16x8.splat (i32.const 0x8000)) (i8x16.shuffle 4 0 4 0 4 1 4 1 4 2 4 2 4 3 4 3
        (local.tee $u (v128.load32_zero (local.get $blue))) (local.get $u))))
      (local.set $v (v128.xor (i16x8.splat (i32.const 0x8000)) (i8x16.shuffle 4 0 4 0 4 1 4 1 4 2 4 2 4 3 4 3
        (local.tee $v (v128.load32_zero (local.get $red))) (local.get $v))))
      ;; q15mulr divides a product by 32,768, so its factors are 32 times those of colours.ts.
      (local.set $redBlue (i8x16.narrow_i16x8_u
        (i16x8.shr_s
          (i16x8.add_sat_s (local.get $y) (i16x8.q15mulr_sat_s (local.get $v) (i16x8.splat (i32.const 14688))))
          (i32.const 6))
        (i16x8.shr_s
          (i16x8.add_sat_s (local.get $y) (i16x8.q15mulr_sat_s (local.get $u) (i16x8.splat (i32.const 17312))))
          (i32.const 6))))
      (local.set $y (i16x8.sub (local.get $y) (i16x8.q15mulr_sat_s (local.get $u) (i16x8.splat (i32.const 1760)))))
      (local.set $y (i16x8.sub (local.get $y) (i16x8.q15mulr_sat_s (local.get $v) (i16x8.splat (i32.const 4352)))))
      (local.set $greenAlpha
        (i8x16.narrow_i16x8_u (i16x8.shr_s (local.get $y) (i32.const 6)) (i16x8.splat (i32.const 255))))
      (v128.store (local.get $pixels)
        (i8x16.shuffle 0 16 8 24 1 17 9 25 2 18 10 26 3 19 11 27 (local.get $redBlue) (local.get $greenAlpha)))
      (v128.store offset=16 (local.get $pixels)
        (i8x16.shuffle 4 20 12 28 5 21 13 29 6 22 14 30 7 23 15 31 (local.get $redBlue) (local.get $greenAlpha)))
      (local.set $luma (i32.add (local.get $luma) (i32.const 8)))
      (local.set $blue (i32.add (local.get $blue) (i32.const 4)))
      (local.set $red (i32.add (local.get $red) (i32.const 4)))
      (br_if $next (i32.lt_u (local.tee $pixels (i32.add (local.get $pixels) (i32.const 32))) (local.get $end))))))
